package installation

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// networkFileSystems are the types of file systems without the locks and shared memory that SQLite needs.
var networkFileSystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "afs", "lustre", "fuse.glusterfs", "fuse.sshfs", "fuse.s3fs", "fuse.rclone", "fuse.gcsfuse"}

// MountedAlone reports whether a file is a mount of its own, as with "docker run -v ./routing.db:/data/routing.db".
// SQLite keeps the latest changes in a second file beside it. The container and the host then have different second
// files.
func MountedAlone(path string) bool {
	path, point, _ := mountOf(path)
	return point == path
}

// NetworkFileSystem returns the type of the network file system that holds a file, or "" if the file is local.
func NetworkFileSystem(path string) string {
	if _, _, kind := mountOf(path); slices.Contains(networkFileSystems, kind) {
		return kind
	}
	return ""
}

// mountInfo lists the mounts of this process. Only Linux has it.
var mountInfo = "/proc/self/mountinfo"

// mountOf returns the path of a file without links, its mount point and the type of its file system. The last
// two are "" if they are not known.
func mountOf(path string) (resolved, point, kind string) {
	resolved, _ = filepath.Abs(path)
	if target, err := filepath.EvalSymlinks(resolved); err == nil {
		resolved = target
	}
	mounts, _ := disk.ReadFile(mountInfo)
	for line := range strings.Lines(string(mounts)) {
		mount, source, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(mount); len(fields) > 4 {
			at := strings.ReplaceAll(fields[4], `\040`, " ")
			if len(at) >= len(point) && strings.HasPrefix(resolved+"/", strings.TrimSuffix(at, "/")+"/") {
				point = at
				kind, _, _ = strings.Cut(source, " ")
			}
		}
	}
	return resolved, point, kind
}
