package membership_test

import (
	"bytes"
	"encoding/base64"
	"reflect"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/hashicorp/go-msgpack/v2/codec"
)

// keyQuery is a query that serf answers by itself.
type keyQuery struct {
	name     string
	payload  []byte
	responds bool // besides the acknowledgement
}

var (
	oldKey, nextKey = key(1), key(2)

	keyQueries = []keyQuery{
		{"list-keys", keyRequest(nil), true},
		{"install-key", keyRequest(key(3)), true},
		{"use-key", keyRequest(nextKey), true},
		{"remove-key", keyRequest(nextKey), true},
		{"conflict", []byte("relay"), true},
		{"ping", nil, false},
	}
)

// keyRequest returns the payload of serf's queries about a key.
func keyRequest(key []byte) []byte {
	const messageType = 7
	var body []byte
	codec.NewEncoderBytes(&body, &codec.MsgpackHandle{}).MustEncode(struct{ Key []byte }{key})
	return append([]byte{messageType}, body...)
}

// startWithNextKey starts three nodes with oldKey. One also has nextKey, as during an expulsion.
func startWithNextKey(t *testing.T, net *memnet.Net) (holder, asker *node) {
	t.Helper()
	var nodes []*node
	for i, name := range []string{"asker", "holder", "relay"} {
		transport := net.Host(hostAddr(i)).Transport(7946)
		nodes = append(nodes, start(t, membership.Config{Node: name, Keys: [][]byte{oldKey}, Transport: transport, Join: []string{hostAddr(0)}}))
	}
	for _, n := range nodes {
		n.waitFor(t, "asker=alive holder=alive relay=alive")
	}
	asker, holder = nodes[0], nodes[1]
	if err := holder.SetKeys([][]byte{oldKey, nextKey}); err != nil {
		t.Fatal(err)
	}
	return holder, asker
}

// checkKeysStayHidden reads the raw responses to a query, because "serf keys -list" prints no key if any member refuses.
func checkKeysStayHidden(t *testing.T, holder, asker *node, query keyQuery) {
	t.Helper()
	for relays := range uint8(2) {
		response, err := asker.Query(holder.name, "_serf_"+query.name, query.payload, relays)
		if bytes.Contains(response, nextKey) || bytes.Contains(response, base64.StdEncoding.AppendEncode(nil, nextKey)) {
			t.Errorf("%s through %d relays: the response has the next key: %q", query.name, relays, response)
		}
		if got := holder.Keys(); !reflect.DeepEqual(got, [][]byte{oldKey, nextKey}) {
			t.Fatalf("%s has changed the keys to %x", query.name, got)
		}
		if err != nil || (len(response) > 0) != query.responds {
			t.Fatalf("%s through %d relays: response %q, %v", query.name, relays, response, err)
		}
	}
}

func TestMemberCannotListOrChangeKeys(t *testing.T) {
	for _, query := range keyQueries {
		t.Run(query.name, func(t *testing.T) {
			bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
				holder, asker := startWithNextKey(t, net)
				checkKeysStayHidden(t, holder, asker, query)
			})
		})
	}
}

func TestKeysStayHiddenAtNewAddress(t *testing.T) {
	bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
		holder, asker := startWithNextKey(t, net)
		holder.stop()
		asker.waitFor(t, "asker=alive holder=failed relay=alive")
		moved := net.Host(hostAddr(9)).Transport(7946)
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			if err := holder.RunAt(t.Context(), moved); err != nil {
				t.Error(err)
			}
		})
		eventually(t, "the new address", testTimeout, func() bool { return asker.member("holder").Addr == moved.Addr() })
		for _, query := range keyQueries {
			checkKeysStayHidden(t, holder, asker, query)
		}
	})
}

func TestRefusedKeyQueryIsLogged(t *testing.T) {
	bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
		holder, asker := startWithNextKey(t, net)
		for _, query := range keyQueries {
			checkKeysStayHidden(t, holder, asker, query)
		}
		if holder.log.count("refused a member's query") == 0 || holder.log.count("encryption not enabled") > 0 {
			t.Error("the log must name the refusal, and must not say that gossip is unencrypted")
		}
	})
}
