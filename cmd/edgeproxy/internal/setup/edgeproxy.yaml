# Settings of this POP. "edgeproxy init" or "edgeproxy join" fills this file in.
# A setting with a # in front is not set; it shows the default or an example. All settings:
# docs/reference/settings.md in /usr/share/doc/edgeproxy/ or the source.
#
# After a change: edgeproxy check && systemctl reload edgeproxy.
# The log names settings that need a restart.

# Region of this POP: us, eu, ap, sa, a subregion such as us-sjc, or a code of your own.
# Clients go to the backends of the nearest region. Public DNS uses the position.
#region: sa
#position: -23.55,-46.63

# Name of this POP, unique in the mesh.
#node_id: us-1

# The default listener. It publishes a mesh's first app, those with --default, and those
# that SQL adds. off: only a service publishes an app.
#listen_addr: 0.0.0.0:8080

# Address at which the other POPs reach this one, by TCP and UDP on port 7946 and by TCP
# on port 7947. Without it, the POP guesses the address and follows the machine.
#advertise_addr: 203.0.113.10

# Address at which clients reach this POP, for the DNS answers of a public zone.
#public_addr: 203.0.113.10

# The secret that all POPs of the mesh share, and the POPs through which this POP joins.
#cluster_key: "@/etc/edgeproxy/cluster.key"
#join: 203.0.113.10:7946

# Admin API and metrics. Without a token, every user of this machine can change the mesh.
# An address that other machines reach needs a token.
#api_addr: 127.0.0.1:8180
#api_token: "@/etc/edgeproxy/api.token"

# Load balancers in front of this POP that send a PROXY header with the client's address.
#proxy_protocol: off
#trusted_proxies: 192.0.2.0/24
