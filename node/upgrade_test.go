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
	filesOf10, filesOf11 := []string{"bindings"}, []string{"bindings", "keys"}
	for name, c := range map[string]struct {
		files          []string
		protocol       int
		peers, refusal string
	}{
		"1.0 with a peer":               {files: filesOf10, peers: onePeer, refusal: "has peers (us-1): " + protocol.Remedy},
		"1.0 with a damaged list":       {files: filesOf10, peers: "{", refusal: protocol.Remedy},
		"1.0 whose peers have left":     {files: filesOf10, peers: "{}"},
		"1.0 alone":                     {files: filesOf10},
		"1.1":                           {files: filesOf11, peers: onePeer},
		"1.1 that cannot write files":   {peers: onePeer},
		"this version without its keys": {files: filesOf10, protocol: protocol.Current, peers: onePeer},
		"a number that is too low":      {files: filesOf11, protocol: protocol.Oldest - 1, peers: onePeer, refusal: protocol.Remedy},
	} {
		dir := t.TempDir()
		db := filepath.Join(dir, "routing.db")
		if c.peers != "" {
			if err := os.WriteFile(db+".peers", []byte(c.peers), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := startSuccessor(t, db, c.files, upgrade.State{Protocol: c.protocol})
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: got %v, want %s", name, err, cmp.Or(c.refusal, "no refusal"))
		}
		if files, _ := os.ReadDir(dir); err != nil && len(files) != 1 {
			t.Errorf("%s: the refused process has left %v", name, files)
		}
	}
}

// startSuccessor starts a new process with empty files of these names. It returns nil if that gets ready to take over.
func startSuccessor(t *testing.T, db string, files []string, state upgrade.State) error {
	empty, err := os.Create(filepath.Join(t.TempDir(), "empty"))
	if err != nil {
		t.Fatal(err)
	}
	defer empty.Close()
	var sockets []handover.Socket
	for _, name := range files {
		sockets = append(sockets, handover.Socket{Name: name, File: empty})
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{successorDB + "=" + db}
	t.Setenv("NOTIFY_SOCKET", "") // otherwise Start takes this process for a service of systemd
	successor, err := handover.Start(cmd, sockets, state)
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
