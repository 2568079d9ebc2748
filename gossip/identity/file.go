package identity

import (
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// maxFileSize limits the size of files that are read. The largest keyring is smaller.
const maxFileSize = 64 << 10

// readSecretFile reads a file with a secret. It returns an error if the file does not exist
// (fs.ErrNotExist), if it is not a regular file, if all users can access it, or if it is larger
// than maxFileSize.
func readSecretFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() { // checked before opening, because a FIFO would block
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := disk.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := KeepFromOthers(path, info.Mode()); err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err == nil && len(body) > maxFileSize {
		err = fmt.Errorf("%s is larger than %d bytes", path, maxFileSize)
	}
	return body, err
}

// KeepFromOthers returns an error if mode lets all users access the secret in path. If the file's
// group has access, it removes that with chmod: Kubernetes gives it to the group of a volume at
// each mount (fsGroup). If chmod fails it returns nil, as the file then belongs to another user,
// and this process may need the group's access to read it.
func KeepFromOthers(path string, mode fs.FileMode) error {
	if mode = mode.Perm(); mode&0o007 != 0 {
		return fmt.Errorf("cannot use %s: other users can read this secret (mode %04o): run chmod 600 %[1]s, and replace the secret if it may have leaked", path, mode)
	}
	if mode&0o070 != 0 {
		_ = os.Chmod(path, mode&0o700)
	}
	return nil
}
