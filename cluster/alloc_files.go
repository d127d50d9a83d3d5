package cluster

import "time"

// FileEntry describes a file in an allocation directory.
type FileEntry struct {
	Name        string
	IsDir       bool
	Size        int64
	FileMode    string // such as -rw-r--r--
	ModTime     time.Time
	ContentType string `json:",omitempty"` // detected type of a regular file
}

// FileFrame is a chunk of a streamed file. An empty frame is a heartbeat.
type FileFrame struct {
	Offset int64  `json:",omitempty"` // the offset in File at which Data ends
	Data   []byte `json:",omitempty"` // at most MaxFrameData
	// relative to the allocation directory; set in the first frame and when it changes
	File      string `json:",omitempty"`
	FileEvent string `json:",omitempty"` // FileDeleted or FileTruncated
	// Time is when the last byte of Data was written, in unix nanoseconds on the node's clock. It
	// is 0 from older nodes, and for files other than task logs.
	Time int64 `json:",omitempty"`
	// Written is when the task wrote Data, in unix nanoseconds on the node's clock. It is set only
	// for logs that are requested with timestamps, and is 0 if the node did not record the time.
	Written int64 `json:",omitempty"`
}

// MaxFrameData limits the bytes in one FileFrame.
const MaxFrameData = 64 << 10

// Values of FileFrame.FileEvent.
const (
	FileDeleted   = "file deleted"
	FileTruncated = "file truncated"
)

// Heartbeat reports whether the frame is an empty keepalive.
func (f FileFrame) Heartbeat() bool {
	return f.Offset == 0 && len(f.Data) == 0 && f.File == "" && f.FileEvent == ""
}
