// Package mux connects clients of one POP to backends that only another POP can reach, such
// as an app at 127.0.0.1 on the other POP's machine.
//
//	t := mux.New(mux.Config{Open: openConn, Endpoint: localBackend}, log)
//	conn, err := t.Dial(ctx, "us-1", "web-us")   // on the POP that has the client
//	t.Serve(peer, conn)                          // on the POP that another has dialled
//
// Two POPs share a link, with a stream for each client. A link works in both directions, whichever
// POP has dialled it. It begins as one encrypted connection. If large transfers have to wait, they
// move to further connections, which close again. Streams take turns, and small writes come first.
// Each piece of a stream has a number, so it can take any connection. The main one carries small writes
// and window updates, and the others take the next large piece whenever their socket has room.
// On a long line, padding brings a connection up to speed before clients move to it.
//
// A link that does not answer gets no new streams and is dialled anew. All links together hold at
// most 1 GB, whatever the peers send.
//
// A peer asks for a backend by its ID, never by an address. So it reaches only backends that
// Config.Endpoint returns.
package mux
