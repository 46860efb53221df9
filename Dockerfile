# syntax=docker/dockerfile:1
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION COMMIT
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=$VERSION -X main.commit=$COMMIT" -o /out/outboxd ./cmd/outboxd \
 && mkdir -p /out/data /out/root/tmp && chmod 1777 /out/root/tmp

# Only the binary, CA certificates, and directories for a checkpoint and temporary files.
FROM scratch
COPY --from=build /out/root /
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/outboxd /outboxd
COPY --from=build --chown=65532:65532 /out/data /var/lib/outboxd
USER 65532:65532
WORKDIR /var/lib/outboxd
ENV OUTBOXD_HTTP_ADDR=:8080 OUTBOXD_ON_STOP=hold
EXPOSE 8080
ENTRYPOINT ["/outboxd"]
