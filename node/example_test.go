package node_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/rs/zerolog"
)

// This example runs a POP inside a program, asks its API, and stops it.
func Example() {
	dir, err := os.MkdirTemp("", "pop")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_NODE_ID=paris", "EDGEPROXY_REGION=eu",
		"EDGEPROXY_DB_PATH=" + filepath.Join(dir, "routing.db"),
		"EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
	}, config.ReadFile)
	if err != nil {
		log.Fatal(err)
	}

	pop := node.New(cfg, node.Options{Version: "1.0.0"}, zerolog.Nop())
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- pop.Run(ctx) }()
	select {
	case <-pop.Ready():
	case err := <-done:
		log.Fatal(err)
	}

	client, err := api.Dial(pop.Addrs().API, "")
	if err != nil {
		log.Fatal(err)
	}
	status, err := client.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	client.Close()
	fmt.Println(status.Node, "serves in", status.Region)

	stop()
	if err := <-done; err != nil {
		log.Fatal(err)
	}
	// Output: paris serves in eu
}
