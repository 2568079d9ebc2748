package disk

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// This file replaces files atomically: after a crash or an error, a file has either the
// old or the new content.
//
//	err := disk.WriteFile("routing.db.node", content, 0o644)
//
// When a function returns nil, the new content is on the disk. A symbolic link is replaced by a
// file, and its target stays as it is. A crash can leave a hidden temporary file in the same
// directory, which is never read again.

// WriteFile replaces the file by one with this content and mode. The umask does not apply.
func WriteFile(path string, content []byte, mode fs.FileMode) error {
	return ReplaceFile(path, func(f *os.File) error {
		if _, err := f.Write(content); err != nil {
			return err
		}
		return f.Chmod(mode)
	})
}

// WriteJSON replaces the file by one with v as indented JSON, which everyone can read.
func WriteJSON(path string, v any) error {
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return WriteFile(path, append(body, '\n'), 0o644)
}

// ReplaceFile replaces the file by one that write has written. The new file has mode 0600 unless write
// changes it. If write returns an error, ReplaceFile returns it and the old file stays.
func ReplaceFile(path string, write func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return writeError(path, err)
	}
	defer os.Remove(f.Name()) // fails after a successful rename
	defer f.Close()
	if err := write(f); err != nil {
		if e, ok := err.(*fs.PathError); ok && e.Path == f.Name() {
			return writeError(path, err)
		}
		return err
	}
	return MoveFile(f.Name(), path)
}

// MoveFile replaces the file by another one, which must be in the same file system.
func MoveFile(from, path string) error {
	if err := syncFile(from); err != nil {
		return writeError(path, err)
	}
	if err := os.Rename(from, path); err != nil {
		return writeError(path, err)
	}
	err := syncFile(filepath.Dir(path))
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil // the directory is not readable, or its file system cannot sync directories
	}
	if err != nil {
		return writeError(path, err)
	}
	return nil
}

// writeError returns an error of package os with the name of the file that is replaced. The name of
// the temporary file is different each time, and means nothing to the reader.
func writeError(path string, err error) error {
	return &fs.PathError{Op: "write", Path: path, Err: errors.Unwrap(err)}
}

// syncFile syncs a file or directory to disk.
func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// IsFault reports whether a write has failed because the disk is full, read-only or broken.
func IsFault(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EIO)
}
