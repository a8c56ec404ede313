# Builds two images in one build. Each contains a static binary and CA roots, no shell, and runs without root.
#
#     docker build -t wardkeep .                                     the supervisor and the command
#     docker build -t wardkeep-code-search --target code-search .    a node of the quickstart
#
# The builder needs Debian 12 with Rust 1.100, a C compiler and the static library of glibc.
# rust:1.100-bookworm has all of them.
FROM rust:1.100-bookworm AS build
# The commit that `wardkeep --version` shows: --build-arg WARDKEEP_COMMIT=$(git rev-parse HEAD)
ARG WARDKEEP_COMMIT
WORKDIR /build
COPY . .
# Linked statically with glibc, because its resolver can look up the names of containers. The target is given
# explicitly, even though it is the host's, so that the flag does not apply to build scripts and macros.
RUN set -eu; \
    host=$(rustc -vV | sed -n 's/^host: //p'); \
    CARGO_INCREMENTAL=0 RUSTFLAGS="-C target-feature=+crt-static" \
        cargo build --release --locked --target "$host" -p wardkeep -p wardkeep-examples --bin wardkeep --bin code-search; \
    mkdir -p /out/data /out/corpus; \
    mv "target/$host/release/wardkeep" "target/$host/release/code-search" /out/; \
    cp -R "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/. /out/corpus/; \
    awk 1 /usr/share/ca-certificates/mozilla/*.crt >/out/ca-certificates.crt; \
    cp LICENSE-* /out/; \
    chmod -R a+rX /out; \
    rm -rf target

# A node of the quickstart. It searches the source code of the crates that this build used.
FROM scratch AS code-search
COPY --from=build /out/corpus /corpus
COPY --from=build --chown=65532:65532 /out/data /data
COPY --from=build --chown=65532:65532 /out/data /join
COPY --from=build /out/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/wardkeep /out/code-search /
USER 65532:65532
ENV WARDKEEP_TLS_DIR=/data/tls
VOLUME /data
EXPOSE 7500
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 \
    CMD ["/wardkeep", "health", "--address", "http://127.0.0.1:7500", "--timeout", "2s"]
ENTRYPOINT ["/code-search", "node", "--dir", "/data", "--corpus", "/corpus"]

# The supervisor, a node with process wards, or the command, depending on the arguments.
FROM scratch AS wardkeep
COPY --from=build --chown=65532:65532 /out/data /data
COPY --from=build --chown=65532:65532 /out/data /join
COPY --from=build /out/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/*LICENSE* /licenses/
COPY --from=build /out/wardkeep /
USER 65532:65532
ENV PATH=/:/usr/local/bin:/usr/bin:/bin WARDKEEP_TLS_DIR=/data/tls
VOLUME /data
EXPOSE 7400 7500
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 \
    CMD ["/wardkeep", "health", "--timeout", "2s"]
ENTRYPOINT ["/wardkeep"]
CMD ["serve", "supervisor", "--data-dir", "/data"]
