// Package affinitykey binds the keys of the option affinity_key to backends, alike at every POP.
//
//	source, err := affinitykey.ParseSource("query:room") // where a request has its key
//	k := affinitykey.Key{Service: "chat", Hash: affinitykey.Hash(value)}
//
//	backend := table.Use(k, now).Backend
//	if backend == "" {
//		backend = table.Bind(k, "", first, now) // first is the result of Choose
//	}
//
//	body := affinitykey.Encode(table.TakeNews(), now) // for the other POPs, which call Decode and Table.Merge
//
// A key can be a secret, so only its hash gets here. A new key's backend follows from that hash, so POPs agree without
// a message. The binding then keeps the key there when backends or loads change. It is a last-writer-wins register, see Merge.
//
// Package route gathers the facts for Choose, and package bindings sends the messages.
package affinitykey
