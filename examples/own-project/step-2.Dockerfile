COPY --from=wardkeep /wardkeep /usr/local/bin/
COPY node.toml .
CMD ["wardkeep", "serve", "node", "--config", "node.toml"]
