package api_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/rs/zerolog"
)

// This example adds a backend and drains it, as a deploy tool would.
func ExampleClient() {
	addr, stop := startExamplePOP() // an installed POP is at 127.0.0.1:8180
	defer stop()
	client, err := api.Dial(addr, "") // a secured POP needs a token
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx := context.Background()
	b, err := client.CreateBackend(ctx, api.Patch{ID: new("web-1"), App: new("web"), Region: new("eu"), Addr: new("127.0.0.1:3000")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(b.ID, "is", b.State)

	if b, err = client.UpdateBackend(ctx, "web-1", api.Patch{Draining: new(true)}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(b.ID, "is", b.State)

	if _, err := client.Backend(ctx, "web-2"); errors.Is(err, api.ErrNotFound) {
		fmt.Println("there is no web-2")
	}
	// Output:
	// web-1 is up
	// web-1 is draining
	// there is no web-2
}

// startExamplePOP runs a POP without health checks, and returns the address of its API.
func startExamplePOP() (addr string, stop func()) {
	dir, err := os.MkdirTemp("", "pop")
	if err != nil {
		log.Fatal(err)
	}
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_DB_PATH=" + filepath.Join(dir, "routing.db"), "EDGEPROXY_HEALTH_CHECK=off",
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
	}, config.ReadFile)
	if err != nil {
		log.Fatal(err)
	}
	pop := node.New(cfg, node.Options{}, zerolog.Nop())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- pop.Run(ctx) }()
	select {
	case <-pop.Ready():
	case err := <-done:
		log.Fatal(err)
	}
	return pop.Addrs().API, func() { cancel(); <-done; os.RemoveAll(dir) }
}
