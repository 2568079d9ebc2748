# What the .deb and .rpm packages hold. package.sh fills dist/package and the variables.
name: edgeproxy
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none # else X.Y+dev would become X.Y.0+dev, and sort after the release X.Y.0
section: net
priority: optional
maintainer: ${MAINTAINER}
description: |
  HTTP and TCP proxy for the edge
  Sends HTTP requests and TCP connections to the nearest healthy server. Each
  machine is an equal part of a mesh, which keeps its routing table in SQLite.
homepage: https://github.com/edgeproxy/edgeproxy
license: MIT
overrides:
  deb:
    depends: [passwd] # useradd and groupadd in postinstall.sh
# Files from the source tree have a mode here, because theirs depends on the umask of the clone.
contents:
  - { src: dist/package/edgeproxy, dst: /usr/bin/edgeproxy, file_info: { mode: 0755 } }
  - { src: dist/package/edgeproxy.service, dst: /usr/lib/systemd/system/edgeproxy.service }
  - { src: deploy/edgeproxy-docker.service, dst: /usr/lib/systemd/system/edgeproxy-docker.service, file_info: { mode: 0644 } }
  - { src: deploy/edgeproxy-agent@.service, dst: /usr/lib/systemd/system/edgeproxy-agent@.service, file_info: { mode: 0644 } }
  - { src: cmd/edgeproxy/internal/setup/edgeproxy.yaml, dst: /usr/share/edgeproxy/edgeproxy.yaml, file_info: { mode: 0644 } }
  - { src: deploy/edgeproxy-overlay.conf, dst: /usr/share/edgeproxy/edgeproxy-overlay.conf, file_info: { mode: 0644 } }
  - { src: deploy/edgeproxy-agent.service, dst: /usr/share/edgeproxy/edgeproxy-agent.service, file_info: { mode: 0644 } }
  - { src: deploy/package/modules.conf, dst: /usr/lib/modules-load.d/edgeproxy.conf, file_info: { mode: 0644 } }
  - { src: deploy/package/certbot-hook, dst: /usr/share/edgeproxy/certbot-hook, file_info: { mode: 0755 } }
  - { src: dist/package/man/, dst: /usr/share/man/man1/ }
  - { src: dist/package/edgeproxy.bash, dst: /usr/share/bash-completion/completions/edgeproxy }
  - { src: dist/package/edgeproxy.fish, dst: /usr/share/fish/vendor_completions.d/edgeproxy.fish }
  - { src: dist/package/_edgeproxy, dst: /usr/share/zsh/vendor-completions/_edgeproxy, packager: deb }
  - { src: dist/package/_edgeproxy, dst: /usr/share/zsh/site-functions/_edgeproxy, packager: rpm }
  - { src: dist/package/doc, dst: /usr/share/doc/edgeproxy, type: tree }
  - { src: LICENSE, dst: /usr/share/doc/edgeproxy/copyright, file_info: { mode: 0644 } }
  - { src: NOTICE, dst: /usr/share/doc/edgeproxy/NOTICE, file_info: { mode: 0644 } }
  - { src: cmd/edgeproxy/internal/licenses/all.txt, dst: /usr/share/doc/edgeproxy/LICENSES.txt, file_info: { mode: 0644 } }
  - { src: node/internal/admin/webpage/uplot.license.txt, dst: /usr/share/doc/edgeproxy/uplot.license.txt, file_info: { mode: 0644 } }
  - { src: dist/package/changelog.gz, dst: /usr/share/doc/edgeproxy/changelog.gz, packager: deb }
  - { src: deploy/package/lintian-overrides, dst: /usr/share/lintian/overrides/edgeproxy, packager: deb, file_info: { mode: 0644 } }
  - { src: docs/troubleshooting.md, dst: /usr/share/doc/edgeproxy/troubleshooting.md, type: symlink, file_info: { mode: 0777 } } # a short path for the anchors in warnings
  - { src: deploy/package/needrestart.conf, dst: /etc/needrestart/conf.d/edgeproxy.conf, type: config|noreplace, file_info: { mode: 0644 } }
  - { dst: /etc/edgeproxy, type: dir, file_info: { mode: 0750 } }
scripts:
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
  postremove: deploy/package/postremove.sh
