// Package identity authenticates the POPs of a mesh. It has cluster keys, the certificates derived
// from them, and TLS configurations with both.
//
//	key, err := identity.ParseKey(text)                          // EDGEPROXY_CLUSTER_KEY, or identity.Insecure
//	node, made, err := identity.LoadNode(db + ".key")            // this POP's Ed25519 key, created at the first start
//	ring, start, err := identity.OpenKeyring(db+".keys", key, now)
//	creds, err := identity.NewCredentials("sa-1", node, ring)
//
//	in := tls.Server(conn, creds.ServerTLS())
//	out := tls.Client(conn, creds.ClientTLS("us-1"))             // a new config for each dial
//	err = identity.Explain(out.HandshakeContext(ctx))            // ErrNoCommonKey if that is the cause
//	peer, err := identity.PeerOf(out.ConnectionState())          // node id, its public key, cluster key id
//
//	ring, err = creds.Keyring().Add(next, now)                   // edgeproxy keys add; then Use, then Remove
//	ring = ring.Merge(remote); err = creds.SetKeyring(ring)      // and ring.Save(db + ".keys")
//
// A POP that has a cluster key of the mesh is a member. From a cluster key every POP derives the
// same Ed25519 CA (with HKDF-SHA256) and signs its own certificate with it. Each POP also has an
// Ed25519 key of its own, which is the key of its certificate. The package does not check that a
// known node id still has the same key (trust on first use). The caller can do that with Peer.Key.
//
// What always holds:
//   - TLS is version 1.3, both sides are verified, and sessions are not resumed. Certificates are
//     verified at a fixed time, so a wrong clock does not matter and nothing expires.
//   - A certificate is only valid under the CA of the cluster key that the two sides negotiated. A
//     client only sends its certificate to a server that it has verified.
//   - Two POPs can connect if and only if their keyrings have a live key in common. If not, the
//     server answers with an alert and nothing else.
//   - A keyring always has a primary key. Merging keyrings is commutative, associative and
//     idempotent.
//   - Errors and printed values contain no secrets. Encode, Save and Gossip return or write them.
//
// In TLS 1.3 a server can reject the client's certificate after the client's Handshake has
// returned. The client then gets the error from its first Read.
//
// What others on the network can see: the ClientHello contains the ids of the client's cluster
// keys, unencrypted. They show which POPs are in the same mesh and that a rotation is in progress,
// but nothing about the keys. If someone sends such an id to a server, the server answers with its
// certificate (node id, public key) and nothing after it. Otherwise certificates and node ids are
// encrypted.
//
// The package opens no sockets and reads no clock. It does not detect node ids that are used twice.
// It cannot revoke a single POP: replace the cluster key for that (Keyring.Replace). It does not close
// the connections of a key that is removed.
package identity
