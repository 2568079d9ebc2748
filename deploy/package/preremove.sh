#!/bin/sh
# Runs before the files are removed. Debian says "remove", RPM says 0; both say something
# else if a new version follows.
set -e
if [ "$1" = remove ] || [ "$1" = 0 ]; then
	if [ -d /run/systemd/system ]; then
		systemctl --quiet disable --now edgeproxy-docker
		systemctl stop 'edgeproxy-agent@*.service'
		systemctl --quiet disable edgeproxy-agent@.service # all its instances
	fi
	if [ -d /run/systemd/system ] && [ ! -e /etc/systemd/system/edgeproxy.service ]; then
		systemctl --quiet disable --now edgeproxy
	fi
fi
