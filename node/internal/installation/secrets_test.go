package installation_test

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/rs/zerolog"
)

func TestOnlyFilesWithSecretsAreClosed(t *testing.T) {
	t.Chdir(t.TempDir())
	token := strings.Repeat("t", 32)
	files := map[string]struct {
		content string
		want    fs.FileMode
	}{
		"routing.db": {"", 0o660}, "routing.db-wal": {"", 0o660}, "routing.db-shm": {"", 0o660},
		"routing.db.20261126T054200Z.damaged-wal": {"", 0o660},
		"routing.db-wal.20261126T054200Z.damaged": {"", 0o660},
		"routing.db.pop": {"", 0o664},
		"api.token":      {token, 0o660},
		"names.yaml":     {"api_token: '@api.token'", 0o664},
		"holds.yaml":     {"api_token: " + token, 0o660},
	}
	for name, f := range files {
		if err := os.WriteFile(name, []byte(f.content), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(name, 0o664); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"names.yaml", "holds.yaml"} {
		cfg, _, err := config.Load(nil, []string{"EDGEPROXY_CONFIG=" + name}, config.ReadFile)
		if err != nil {
			t.Fatal(err)
		}
		installation.CloseSecrets(cfg, zerolog.Nop())
	}
	for name, f := range files {
		if info, err := os.Stat(name); err != nil {
			t.Error(err)
		} else if info.Mode() != f.want {
			t.Errorf("%s has the mode %v, want %v", name, info.Mode(), f.want)
		}
	}
}
