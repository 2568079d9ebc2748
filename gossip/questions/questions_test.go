package questions_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
)

type sendFunc func(peer, key string, body []byte)

func (f sendFunc) Send(peer, key string, body []byte) { f(peer, key, body) }

func TestAnswersAndSilentPOPs(t *testing.T) {
	replies := map[string]string{"new": `{"free":7}`, "old": `{"connections":{"total":0}}`, "invalid": `{"free":"x"}`, "failed": `{"free":1}`}
	for peer, want := range map[string]string{
		"old":     "map[new:7 old:0] [] 0s",
		"failed":  "map[new:7] [failed] 0s",
		"invalid": "map[new:7] [invalid] 2s",
		"cut off": "map[new:7] [cut off] 2s",
	} {
		synctest.Test(t, func(t *testing.T) {
			var x *questions.Exchange
			x = questions.New(sendFunc(func(to, key string, _ []byte) { _ = x.Receive(to, "l!"+key[2:], []byte(replies[to])) }))
			ask := questions.Add(x, "disk", "free", func(context.Context, string, string) (int, error) { return 0, nil })
			began := time.Now()
			answers, silent := ask(t.Context(), []poplist.POP{{Name: "new", Alive: true}, {Name: peer, Alive: peer != "failed"}}, "/var")
			if got := fmt.Sprint(answers, silent, time.Since(began)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}
