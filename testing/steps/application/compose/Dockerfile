FROM python:3.11-slim-bookworm
COPY packages /packages
ENV PYTHONPATH=/packages:/site
WORKDIR /site
COPY site /site
