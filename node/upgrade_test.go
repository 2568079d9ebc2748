package node

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/handover"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/rs/zerolog"
)

// successorDB is the variable with the database of the new process that the test starts.
const successorDB = "TEST_SUCCESSOR_DB"

// The test plays the old process, and starts its own program as the new one.
func TestUpgradeInPlaceIsRefusedIfTheOldProcessIsTooOldAndHasPeers(t *testing.T) {
	if db := os.Getenv(successorDB); db != "" {
		runSuccessor(t, db)
		return
	}
	const onePeer = `{"us-1":{"addr":"127.0.0.1:1"}}`
	for name, c := range map[string]struct {
		protocol       int
		peers, refusal string
	}{
		"no number, and a peer":              {peers: onePeer, refusal: "has peers (us-1): " + protocol.Remedy},
		"no number, and a damaged list":      {peers: "{", refusal: protocol.Remedy},
		"no number, and all peers have left": {peers: "{}"},
		"no number, and alone":               {},
		"a number that is too low":           {protocol: protocol.Oldest - 1, peers: onePeer, refusal: protocol.Remedy},
		"the last release":                   {protocol: protocol.Oldest, peers: onePeer},
		"this version":                       {protocol: protocol.Current, peers: onePeer},
	} {
		dir := t.TempDir()
		db := filepath.Join(dir, "routing.db")
		if c.peers != "" {
			if err := os.WriteFile(db+".peers", []byte(c.peers), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := startSuccessor(t, db, upgrade.State{Protocol: c.protocol})
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: got %v, want %s", name, err, cmp.Or(c.refusal, "no refusal"))
		}
		if files, _ := os.ReadDir(dir); err != nil && len(files) != 1 {
			t.Errorf("%s: the refused process has left %v", name, files)
		}
	}
}

// startSuccessor starts a new process. It returns nil if that gets ready to take over.
func startSuccessor(t *testing.T, db string, state upgrade.State) error {
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{successorDB + "=" + db}
	t.Setenv("NOTIFY_SOCKET", "") // otherwise Start takes this process for a service of systemd
	successor, err := handover.Start(cmd, nil, state)
	if err != nil {
		t.Fatal(err)
	}
	defer successor.Kill()
	_, err = successor.Ready(t.Context())
	return err
}

// runSuccessor runs a POP as the command serve does.
func runSuccessor(t *testing.T, db string) {
	inherited, err := handover.Inherit()
	if err != nil {
		t.Fatal(err)
	}
	cfg, _, err := config.Load(nil, []string{
		"EDGEPROXY_REGION=eu", "EDGEPROXY_DB_PATH=" + db, "EDGEPROXY_LISTEN_ADDR=127.0.0.1:0", "EDGEPROXY_API_ADDR=127.0.0.1:0",
		"EDGEPROXY_GOSSIP_ADDR=127.0.0.1:0", "EDGEPROXY_SYNC_ADDR=127.0.0.1:0",
	}, config.ReadFile)
	if err == nil {
		err = New(cfg, Options{Version: "new", Inherited: inherited}, zerolog.Nop()).Run(t.Context())
	}
	inherited.Fail(err)
}
