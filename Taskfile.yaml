# Tasks for https://taskfile.dev. Each is one command that can be typed without it.
version: "3"

vars:
  VERSION: "" # replaces the version of the source: task build:release VERSION=1.2.3
  PKG: ./cmd/edgeproxy
  # -trimpath keeps the paths of the machine that builds out of the binary.
  FLAGS: -trimpath -ldflags "-s -w -X main.release={{.VERSION}}"
  # One file that runs on any Linux, with the C driver inside.
  STATIC: -trimpath -tags osusergo,netgo,sqlite_omit_load_extension -ldflags "-s -w -X main.release={{.VERSION}} -linkmode external -extldflags -static"
  # Compose v2 where it is, else the tool of its own that came before.
  COMPOSE:
    sh: docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose

tasks:
  default:
    cmds: [task --list]

  build:release:
    desc: Optimized build for this machine, into dist/
    cmds:
      - go build {{.FLAGS}} -o dist/edgeproxy {{.PKG}}

  build:build:
    desc: Build for debugging, into dist/
    cmds:
      - go build -gcflags "all=-N -l" -o dist/edgeproxy-debug {{.PKG}}

  build:linux:
    desc: Static binary for Linux amd64
    env: { GOOS: linux, GOARCH: amd64, CGO_ENABLED: "1" }
    cmds:
      - go build {{.STATIC}} -o dist/edgeproxy-linux-amd64 {{.PKG}}

  build:linux-arm:
    desc: Static binary for Linux arm64 (on amd64 needs gcc-aarch64-linux-gnu and libc6-dev-arm64-cross)
    env: { GOOS: linux, GOARCH: arm64, CGO_ENABLED: "1", CC: aarch64-linux-gnu-gcc }
    cmds:
      - go build {{.STATIC}} -o dist/edgeproxy-linux-arm64 {{.PKG}}

  build:macos:
    desc: Binary for macOS on this machine's architecture (pure-Go SQLite, so that it cross-compiles)
    env: { GOOS: darwin, CGO_ENABLED: "0" }
    cmds:
      - go build {{.FLAGS}} -o dist/edgeproxy-darwin-$(go env GOARCH) {{.PKG}}

  build:macos-universal:
    desc: Binary for macOS on Intel and Apple Silicon
    env: { GOOS: darwin, CGO_ENABLED: "0" }
    cmds:
      - GOARCH=amd64 go build {{.FLAGS}} -o dist/edgeproxy-darwin-amd64 {{.PKG}}
      - GOARCH=arm64 go build {{.FLAGS}} -o dist/edgeproxy-darwin-arm64 {{.PKG}}
      # lipo is on every macOS with the developer tools; elsewhere it comes with LLVM (apt-get install llvm).
      - $(command -v lipo || command -v llvm-lipo || ls /usr/bin/llvm-lipo-* | head -1) -create -output dist/edgeproxy-darwin-universal dist/edgeproxy-darwin-amd64 dist/edgeproxy-darwin-arm64

  build:all:
    desc: Linux amd64 and macOS
    cmds:
      - task: build:linux
      - task: build:macos

  build:dist:
    desc: All platforms, into dist/
    cmds:
      - task: build:linux
      - task: build:linux-arm
      - task: build:macos-universal

  build:targets:setup:
    desc: Install the C compiler for Linux arm64, as root on Debian
    cmds:
      - apt-get install -y gcc-aarch64-linux-gnu libc6-dev-arm64-cross

  build:targets:list:
    desc: List the platforms that releases are built for
    cmds:
      - printf '%s\n' linux/amd64 linux/arm64 darwin/amd64 darwin/arm64

  package:
    desc: The .deb and .rpm packages for this machine, into dist/; needs no tag
    cmds:
      - deploy/package/package.sh

  release:
    desc: From the tag of this commit, into dist/; binaries, .deb and .rpm packages, container images, checksums
    cmds:
      - deploy/package/release.sh

  test:
    desc: Everything that needs nothing but Go
    cmds:
      - go test ./...

  docker-build:
    desc: Image edgeproxy:lab from binaries built here; needs no registry
    env: { GOOS: linux, CGO_ENABLED: "0" }
    cmds:
      - go build {{.FLAGS}} -o dist/lab/ ./cmd/edgeproxy ./cmd/mock-backend
      - cp deploy/package/data.tar dist/lab/
      - docker build -t edgeproxy:lab -f deploy/prebuilt.Dockerfile dist/lab

  docker-up:
    desc: Three POPs with two apps; myapp on 8080 (sa), 8081 (us) and 8082 (eu) of this machine, web on 8000 to 8002
    cmds:
      - "{{.COMPOSE}} up --no-build -d"

  docker-scale:
    desc: Run N containers of the app web in a region, as in REGION=us N=10
    cmds:
      - deploy/lab.sh scale {{.REGION | default "us"}} {{.N | default "10"}}

  docker-add-pop:
    desc: Add a POP that knows only its seed's address; N=5 for five
    cmds:
      - deploy/lab.sh add-pop {{.N}}

  docker-cut:
    desc: Cut a region off, as in REGION=us
    cmds:
      - deploy/lab.sh cut {{.REGION | default "us"}}

  docker-heal:
    desc: Connect that region again
    cmds:
      - deploy/lab.sh heal {{.REGION | default "us"}}

  docker-test:
    desc: The scenarios of cluster-tests in a lab of their own, which is removed afterwards, also after Ctrl-C; needs root
    env: { EDGEPROXY_TEST: variants }
    cmds:
      - go test -tags slow -count=1 -v -timeout 20m -run '^TestLabVariant$' ./cluster-tests/machines

  docker-logs:
    desc: Follow the logs of the lab
    cmds:
      - "{{.COMPOSE}} logs -f --tail=100"

  docker-down:
    desc: Remove the lab, its secrets and its databases
    cmds:
      - "{{.COMPOSE}} --profile overlay down -v --remove-orphans"
