package proxy

import "testing"

// BenchmarkNotPostgres measures what the test for a PostgreSQL request adds to every other TLS client.
func BenchmarkNotPostgres(b *testing.B) {
	p := newPreread(false)
	defer p.free()
	p.length = copy(p.freeSpace(), "\x16\x03\x01\x02\x00")
	for b.Loop() {
		if wait, err := p.answerPostgres(); wait || err != nil || p.takeReply() != "" {
			b.Fatal("a ClientHello counts as a request of PostgreSQL")
		}
	}
}
