#!/bin/sh
# Runs after the files are there. Debian says "configure", or why it undoes something; RPM
# says how many versions there are.
set -e
case "$1" in
configure | [1-9]) ;;
*) exit 0 ;;
esac
dir=/etc/edgeproxy
config=$dir/edgeproxy.yaml
own_unit=/etc/systemd/system/edgeproxy.service

main_pid() { systemctl show --property=MainPID --value "$1"; }

# logged TEXT prints the lines with TEXT that the POP has logged since the time $began.
logged() { journalctl --quiet --output=cat --since="@$began" --unit=edgeproxy | grep -F "$1"; }

# hand_over asks the running POP to pass its sockets to the new version, and says what came of it.
# The POP first waits up to 60 s if its clients wait for a sleeping backend. It logs a refusal at once.
hand_over() {
	old=$(main_pid edgeproxy)
	began=$(date +%s)
	said_why=false
	systemctl kill --signal=USR2 --kill-who=main edgeproxy
	while [ $(($(date +%s) - began)) -le 70 ]; do
		sleep 0.2
		new=$(main_pid edgeproxy)
		if logged 'upgrade failed'; then
			echo "edgeproxy: the POP has not handed over, and the OLD version still runs. The line above says why."
			return
		fi
		if [ "$new" != "$old" ] && [ "$new" != 0 ]; then
			echo "edgeproxy: the POP has handed over to process $new. Open connections go on. \"edgeproxy status\" shows its version."
			return
		fi
		if ! $said_why && logged 'wait for a sleeping backend' >/dev/null; then
			echo "edgeproxy: clients wait for a sleeping backend, so the POP waits up to 60 s before it hands over."
			said_why=true
		fi
	done
	echo "edgeproxy: the POP has not handed over within 70 s, and the OLD version still runs; \"journalctl -u edgeproxy\" says why."
	echo "edgeproxy: A POP with strict_limits never hands over. Restart it: systemctl restart edgeproxy"
}

# running_units PATTERN... prints the units that run and match a pattern.
running_units() {
	systemctl list-units --state=active --plain --no-legend --full "$@" | cut -d ' ' -f 1
}

# starts_backend UNIT succeeds if the unit's agent has --start.
starts_backend() { grep -qszE '^--start(=|$)' "/proc/$(main_pid "$1")/cmdline"; }

# restart_agent UNIT starts the new version of an agent. SIGHUP ends the old one before it can
# unregister its backends, so they keep their clients. A failure must not leave the package half installed.
restart_agent() {
	systemctl kill --signal=HUP --kill-who=main "$1" || true
	if systemctl restart "$1"; then
		echo "edgeproxy: $1 has restarted. Its backends keep their clients."
	fi
}

# name_other_agents names the agents in the operator's own units, such as edgeproxy-agent.service.
# A restart may not upgrade them, because such a unit can run another copy of the program.
name_other_agents() {
	for unit in $(running_units 'edgeproxy-*.service' | grep -vxF "$agents"); do
		if systemctl show --property=ExecStart --value "$unit" | grep -q ' agent '; then
			echo "edgeproxy: $unit is not a unit of the package, and still runs its OLD agent. Let it run /usr/bin/edgeproxy, and then:"
			echo "edgeproxy:   systemctl kill --signal=HUP --kill-who=main $unit && systemctl restart $unit"
		fi
	done
}

getent group edgeproxy >/dev/null || groupadd --system edgeproxy
getent passwd edgeproxy >/dev/null ||
	useradd --system --gid edgeproxy --home-dir /var/lib/edgeproxy --no-create-home --shell /usr/sbin/nologin edgeproxy
if [ ! -e "$config" ]; then
	install -m 640 -g edgeproxy /usr/share/edgeproxy/edgeproxy.yaml "$config"
fi
# RPM gives the directory back to root in every upgrade. Another group is the operator's choice.
if [ "$(stat -L -c %g "$dir")" = 0 ]; then
	chgrp edgeproxy "$dir"
fi

if [ -e "$own_unit" ]; then
	echo "edgeproxy: $own_unit stays in use in the place of the package's unit, and runs the program that it names."
	echo "edgeproxy: To use the package's: remove that file, run \"systemctl daemon-reload\" and restart edgeproxy."
fi
if [ -e /usr/local/bin/edgeproxy ]; then
	echo "edgeproxy: /usr/local/bin/edgeproxy is another copy, which your shell finds first: remove it if nothing uses it."
fi
if [ -d /run/systemd/system ]; then
	# modules-load.d acts only at boot. If this fails, as in a container, "edgeproxy status" gives advice.
	modprobe tcp_bbr 2>/dev/null || true
	systemctl daemon-reload
	# Agents come before their POP, because a new agent works with an old POP. Those with --start come after it:
	# the handover waits for a backend that starts, and a new agent would run the start command a second time.
	agents=$(running_units edgeproxy-docker.service 'edgeproxy-agent@*.service')
	late_agents=
	for agent in $agents; do
		if starts_backend "$agent"; then
			late_agents="$late_agents $agent"
		else
			restart_agent "$agent"
		fi
	done
	name_other_agents
	if systemctl --quiet is-active edgeproxy && [ ! -e "$own_unit" ]; then
		hand_over
	fi
	for agent in $late_agents; do
		restart_agent "$agent"
	done
	if systemctl --quiet is-active edgeproxy; then
		exit 0
	fi
	if [ -n "$agents" ] && ! grep -q '^cluster_key' "$config"; then
		exit 0 # this machine needs no POP
	fi
fi
if grep -q '^cluster_key' "$config"; then
	echo "edgeproxy: this machine is configured, but its POP does not run. Start it: systemctl enable --now edgeproxy"
else
	echo "edgeproxy: to serve a web site: sudo edgeproxy expose :PORT --host NAME"
	echo "edgeproxy: for a mesh: \"edgeproxy init\" on the first machine, \"edgeproxy join TOKEN\" on the others"
fi
