package installation

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/rs/zerolog"
)

// CloseSecrets removes the permissions of other users from the database and from the files with secret settings.
// It skips the files that it may not change, such as those that a container has mounted.
func CloseSecrets(cfg *config.Config, log zerolog.Logger) {
	closeFile := func(path string) error {
		changed, err := disk.CloseToOthers(path)
		if changed {
			log.Info().Str("file", path).Msg("closed a file with secrets to other users; its owner and group keep their access")
		}
		return err
	}
	paths := cfg.SecretFiles()
	if cfg.HasSecretInFile() {
		paths = append(paths, cfg.File)
	}
	// If the database is another user's, that user needs the same access to a log that this process has created.
	if err := closeFile(cfg.DBPath); !errors.Is(err, fs.ErrPermission) {
		paths = append(paths, filesWithRows(cfg.DBPath)...)
	}
	for _, path := range paths {
		_ = closeFile(path)
	}
}

// filesWithRows returns SQLite's files beside a database, and its damaged copies. The POP creates its other files with
// secrets closed.
func filesWithRows(db string) []string {
	if target, err := filepath.EvalSymlinks(db); err == nil {
		db = target
	}
	paths := []string{db + "-wal", db + "-shm", db + "-journal"}
	entries, _ := os.ReadDir(filepath.Dir(db)) // the start reports a missing directory
	for _, e := range entries {
		if rest, ok := strings.CutPrefix(e.Name(), filepath.Base(db)); ok && strings.Contains(rest, ".damaged") {
			paths = append(paths, db+rest)
		}
	}
	return paths
}
