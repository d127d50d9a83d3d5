package driver

// Errand is the former name of [ExecRequest].
//
// Deprecated: Use [ExecRequest].
type Errand = ExecRequest

// Examiner is the former name of [HealthReporter].
//
// Deprecated: Use [HealthReporter].
type Examiner = HealthReporter

// Condition is the former name of [Health].
//
// Deprecated: Use [Health].
type Condition = Health

// Resident is the former name of [DefaultUserProvider].
//
// Deprecated: Use [DefaultUserProvider].
type Resident = DefaultUserProvider

// Scratcher is the former name of [ScratchDirProvider].
//
// Deprecated: Use [ScratchDirProvider].
type Scratcher = ScratchDirProvider

// Secluder is the former name of [NetworkIsolator].
//
// Deprecated: Use [NetworkIsolator].
type Secluder = NetworkIsolator

// Networker is the former name of [NetworkJoiner].
//
// Deprecated: Use [NetworkJoiner].
type Networker = NetworkJoiner

// Attacher is the former name of [VolumeMounter].
//
// Deprecated: Use [VolumeMounter].
type Attacher = VolumeMounter

// Weight is the former name of [Severity].
//
// Deprecated: Use [Severity].
type Weight = Severity

// Fault is the former name of [ConfigError].
//
// Deprecated: Use [ConfigError].
type Fault = ConfigError

// Wrong is the former name of [SeverityError].
//
// Deprecated: Use [SeverityError].
const Wrong = SeverityError

// Later is the former name of [SeverityUnsupported].
//
// Deprecated: Use [SeverityUnsupported].
const Later = SeverityUnsupported

// Odd is the former name of [SeverityWarning].
//
// Deprecated: Use [SeverityWarning].
const Odd = SeverityWarning
