package disk

// This file tells whether files have changed, so that a caller need not read them again to find out.
//
//	w := disk.NewWatch()
//	defer w.Close()
//	w.Add(path) // before it is read
//	if w.IsQuiet() {
//		// path leads to the same file, and that has not changed
//	}
//
// A watch is never quiet if the kernel may miss a change: on a network file system, at the limit of inotify's watches,
// and on other systems than Linux. Watch.Err then returns the cause.
//
// A watch stays quiet if a program changes a file through a memory mapping (mmap), because inotify does not report that.
