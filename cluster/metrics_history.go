package cluster

// History holds the recent metrics of an allocation or a host.
type History struct {
	Interval int64 // nanoseconds between two samples
	End      int64 // time of the last sample in unix nanoseconds; 0 if there is none
	Series   []Series
}

// Series is the time series of one metric.
type Series struct {
	Subject
	Values []float64 // oldest first, ending at History.End; NotMeasured for missing samples
}

// Subject identifies a series.
type Subject struct {
	Task           string `json:",omitempty"` // "" for a host and for group checks
	Service, Check string `json:",omitempty"` // only for MetricPassed
	Figure         Metric
}

// NotMeasured marks a missing sample.
const NotMeasured = -1

// Metric is the kind of metric in a series.
type Metric string

// Metric kinds. Network metrics are not available for tasks on the host's network.
const (
	// percent of one core; this and the next four are averages since the previous sample
	MetricCPU      Metric = "cpu"
	MetricRead     Metric = "read"     // bytes per second read from disk
	MetricWritten  Metric = "written"  // bytes per second written to disk
	MetricReceived Metric = "received" // bytes per second received from the network
	MetricSent     Metric = "sent"     // bytes per second sent to the network
	MetricMemory   Metric = "memory"   // bytes in use
	MetricDisk     Metric = "disk"     // bytes in use on the allocation disk; hosts only
	MetricPassed   Metric = "passed"   // percent of a check's runs since the previous sample that passed
)

// Metric kinds that only the 30-day history has.
const (
	MetricThrottled Metric = "throttled" // percent of the time that tasks waited at their CPU limit
	MetricSize      Metric = "size"      // bytes in a volume
	MetricRequests  Metric = "requests"  // a route's requests or connections per second
	MetricErrors    Metric = "errors"    // those per second that failed or got a 5xx status
	MetricLatency   Metric = "latency"   // mean response time of an HTTP route, in seconds
)
