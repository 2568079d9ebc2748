package wire

import "io"

// SizedReader reads Left bytes. Unlike io.LimitedReader, it returns io.EOF together with the last of them, and an error
// if From ends early, so that no cache takes a part for the whole.
type SizedReader struct {
	From     io.Reader
	Left     int64
	ErrShort error // is returned if From ends early
}

func (r *SizedReader) Read(p []byte) (int, error) {
	if r.Left == 0 {
		return 0, io.EOF
	}
	n, err := r.From.Read(p[:min(int64(len(p)), r.Left)])
	r.Left -= int64(n)
	switch {
	case r.Left == 0:
		return n, io.EOF
	case err == io.EOF:
		return n, r.ErrShort
	}
	return n, err
}
