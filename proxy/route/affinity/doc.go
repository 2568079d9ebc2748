// Package affinity binds the keys of the option affinity_key to backends, alike at every POP.
//
//	source, err := mesh.ParseKeySource("query:room") // where a request has its key
//	k := affinity.Key{Service: "chat", Hash: mesh.Hash(value)}
//
//	backend := table.Use(k, now).Backend
//	if backend == "" {
//		backend = table.Bind(k, "", first, now) // first is the result of Choose
//	}
//
//	body := affinity.Encode(table.TakeNews(), now) // for the other POPs, which call Decode and Table.Merge
//
// A key can be a secret, so only its hash gets here. A new key's backend follows from that hash, so POPs agree without
// a message. The binding then keeps the key there when backends or loads change. It is a last-writer-wins register, see Merge.
//
// Package route gathers the facts for Choose, and meshwide.KeySharer sends the messages. The old process of an upgrade
// gets none, so it asks its successor about unknown keys (Lookup).
//
// addresses.go binds clients by their addresses, which each POP does by itself. cookie.go has the format of the cookie for sticky sessions.
package affinity
