package route

import "github.com/cluster/cluster/cluster"

// Offer is the former name of [TaggedService].
//
// Deprecated: Use [TaggedService].
type Offer = TaggedService

// Offers is the former name of [TaggedServices].
//
// Deprecated: Use [TaggedServices].
func Offers(c *cluster.Catalog, domains []string) []TaggedService {
	return TaggedServices(c, domains)
}

// Part is the former name of [ServiceRoutes].
//
// Deprecated: Use [ServiceRoutes].
type Part = ServiceRoutes

// Readings is the former name of [TagCache].
//
// Deprecated: Use [TagCache].
type Readings = TagCache

// Join is the former name of [BuildTable].
//
// Deprecated: Use [BuildTable].
func Join(parts []ServiceRoutes, entries []string) (Table, []Problem) {
	return BuildTable(parts, entries)
}

// Read is the former name of [ParseTags].
//
// Deprecated: Use [ParseTags].
func Read(o TaggedService) (ServiceRoutes, []Problem) {
	return ParseTags(o)
}

// WithAsleep is the former name of [WithIdle].
//
// Deprecated: Use [WithIdle].
func WithAsleep(offers, asleep []TaggedService) []TaggedService {
	return WithIdle(offers, asleep)
}

// Rivals is the former name of [ConflictFilter].
//
// Deprecated: Use [ConflictFilter].
func Rivals(parts []ServiceRoutes) func(name string, tags []string) bool {
	return ConflictFilter(parts)
}

// Alike is the former name of [Table.HostRegexpMatcher].
//
// Deprecated: Use [Table.HostRegexpMatcher].
func (t Table) Alike() func(name string) bool {
	return t.HostRegexpMatcher()
}

// Given is the former name of [SourceFile].
//
// Deprecated: Use [SourceFile].
const Given = SourceFile

// Ordered is the former name of [SourceACME].
//
// Deprecated: Use [SourceACME].
const Ordered = SourceACME

// Inside is the former name of [SourceInternal].
//
// Deprecated: Use [SourceInternal].
const Inside = SourceInternal
