package attach

import "io"

// Released methods of the drivers return Streams, so it must keep these methods.
var _ interface {
	io.WriteCloser
	CloseWrite() error
	CopyOutput(stdout, stderr io.Writer) error
} = Streams(nil)
