# The image of the lab: edgeproxy and mock-backend, static, and nothing else.
# Where no registry is reachable, "task docker-build" makes the same from
# binaries that were built outside: deploy/prebuilt.Dockerfile.
FROM golang:1.27-bookworm AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Without cgo: static by nature, on the pure-Go SQLite driver.
RUN mkdir /out && mkdir -m 0777 /out/data && CGO_ENABLED=0 go build -trimpath -ldflags "-s -w" -o /out/ ./cmd/edgeproxy ./cmd/mock-backend

FROM scratch
COPY --from=build /out/ /
# The default directory of routing.db. Its mode lets any --user write there.
WORKDIR /data
ENTRYPOINT ["/edgeproxy"]
