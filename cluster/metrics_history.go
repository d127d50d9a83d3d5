package cluster

// History is what was measured of an allocation, or of a machine, in the last hours.
type History struct {
	Interval int64 // nanoseconds from one value to the next
	End      int64 // when the last values were measured, in unix nanoseconds; 0: nothing was so far
	Series   []Series
}

// Series is one figure as it changed.
type Series struct {
	Subject
	Values []float64 // the oldest first, the last at the end of the history; NotMeasured where nobody knows
}

// Subject is what a series is about.
type Subject struct {
	Task           string `json:",omitempty"` // "" for a machine, and for checks of a group
	Service, Check string `json:",omitempty"` // of FigurePassed alone
	Figure         Figure
}

// NotMeasured stands for a value that is not known.
const NotMeasured = -1

// Figure is what a series tells.
type Figure string

// The figures. Those of traffic are not known of tasks that share the network of their machine.
const (
	FigureCPU      Figure = "cpu"      // percent of a core, on average since the value before, as are the next four
	FigureRead     Figure = "read"     // bytes a second from disks
	FigureWritten  Figure = "written"  // … to them
	FigureReceived Figure = "received" // … from the network
	FigureSent     Figure = "sent"     // … to it
	FigureMemory   Figure = "memory"   // bytes in use
	FigureDisk     Figure = "disk"     // bytes in use on the disk with the allocations, of a machine alone
	FigurePassed   Figure = "passed"   // percent of a check's answers since the value before that were good
)
