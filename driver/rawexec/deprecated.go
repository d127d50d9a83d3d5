package rawexec

// Boxer is the former name of [ContainerRunner].
//
// Deprecated: Use [ContainerRunner].
type Boxer = ContainerRunner

// Attacher is the former name of [VolumeMounter].
//
// Deprecated: Use [VolumeMounter].
type Attacher = VolumeMounter

// Networker is the former name of [NetworkJoiner].
//
// Deprecated: Use [NetworkJoiner].
type Networker = NetworkJoiner

// Numbers is the former name of [LookupIDs].
//
// Deprecated: Use [LookupIDs].
func Numbers(user string) (own string, supplementary []string, err error) {
	return LookupIDs(user)
}
