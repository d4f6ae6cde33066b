# From the root of the repository: docker build -f deploy/Dockerfile -t quorate:0.7.0 .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN rustup component add llvm-tools && cargo fetch --locked && cargo xtask dist --pgo --format tar

FROM debian:bookworm-slim
# The CA bundle is for backups to S3. New named volumes inherit the owner of these directories.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 65532 quorate \
    && useradd --uid 65532 --gid 65532 --home-dir /var/lib/quorate quorate \
    && install -d -m 0700 -o quorate -g quorate /var/lib/quorate /var/lib/quorate-secrets
COPY --from=build /source/target/dist/quorate /usr/local/bin/quorate
ENV QUORATE_DATA_DIR=/var/lib/quorate/data
ENV QUORATE_SQL_ADDR=0.0.0.0:5432
ENV QUORATE_HTTP_ADDR=0.0.0.0:8432
ENV QUORATE_NODE_ADDR=0.0.0.0:7432
USER 65532:65532
WORKDIR /var/lib/quorate
VOLUME /var/lib/quorate
EXPOSE 5432 7432 8432
HEALTHCHECK --interval=10s --start-period=60s CMD ["quorate", "status"]
ENTRYPOINT ["quorate"]
CMD ["start"]
