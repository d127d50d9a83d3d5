package scaling

// Figure is the former name of [Metric].
//
// Deprecated: Use [Metric].
type Figure = Metric

// Trouble is the former name of [Problem].
//
// Deprecated: Use [Problem].
type Trouble = Problem

// TroubleFigure is the former name of [ProblemMissingMetric].
//
// Deprecated: Use [ProblemMissingMetric].
const TroubleFigure = ProblemMissingMetric

// TroubleMax is the former name of [ProblemAtMax].
//
// Deprecated: Use [ProblemAtMax].
const TroubleMax = ProblemAtMax

// Past is the former name of [History].
//
// Deprecated: Use [History].
type Past = History

// Seen is the former name of [Sample].
//
// Deprecated: Use [Sample].
type Seen = Sample

// LeastUses is the former name of [MinSamples].
//
// Deprecated: Use [MinSamples].
const LeastUses = MinSamples
