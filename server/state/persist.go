package state

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cluster/cluster/cluster"
)

// A saved state is the magic, a format version and then frames: a kind byte, the length of the body as a varint, the
// body, and the CRC-32C of kind and body. A body is a base time, the number of its items and the items. Parts
// come in their order, each in as many frames as it needs; a frame stands for itself, so that none needs
// much memory. Jobs, versions and nodes are numbered as they come, and later parts refer to the numbers.
const (
	snapshotMagic  = "clusterS"
	formatVersion  = 9         // the newest that is read; see Snapshot.format for the one that is written
	frameFlushSize = 128 << 10 // a frame is closed when it is longer
	maxFrameSize   = 64 << 20  // a longer one is not read
)

// frameKind tells the parts apart. A number, once released, keeps its meaning: a new one stands at the end.
type frameKind byte

const (
	frameHead frameKind = iota + 1
	frameNamespaces
	frameMeta
	frameRequests
	frameNodes
	frameJobs
	frameVersions
	frameEvals
	frameDeployments
	frameAllocs
	frameServices
	frameEnd
	frameVolumes
	frameClaims
)

// snapshotSections are all that a saved state consists of, in the order in which they stand there: save writes the items of a part, load reads one.
var snapshotSections = []struct {
	kind frameKind
	save func(*Snapshot, *saver)
	load func(*loader, *decoder)
}{
	{frameHead, (*Snapshot).saveHead, (*loader).loadHead},
	{frameNamespaces, (*Snapshot).saveNamespaces, (*loader).loadNamespace},
	{frameMeta, (*Snapshot).saveMeta, (*loader).loadMeta},
	{frameRequests, (*Snapshot).saveRequests, (*loader).loadRequest},
	{frameNodes, (*Snapshot).saveNodes, (*loader).loadNode},
	{frameJobs, (*Snapshot).saveJobs, (*loader).loadJob},
	{frameVersions, (*Snapshot).saveVersions, (*loader).loadVersion},
	{frameEvals, (*Snapshot).saveEvals, (*loader).loadEval},
	{frameDeployments, (*Snapshot).saveDeployments, (*loader).loadDeployment},
	{frameAllocs, (*Snapshot).saveAllocs, nil}, // they are most of a state: see decodeAhead
	{frameServices, (*Snapshot).saveServices, (*loader).loadService},
	{frameVolumes, (*Snapshot).saveVolumes, (*loader).loadVolume},
	{frameClaims, (*Snapshot).saveClaims, (*loader).loadClaim},
	{frameEnd, (*Snapshot).saveEnd, (*loader).loadEnd},
}

// sectionIndex is where the parts of a kind stand, -1 if there are none.
func sectionIndex(kind frameKind) int {
	for i := range snapshotSections {
		if snapshotSections[i].kind == kind {
			return i
		}
	}
	return -1
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// saver writes frames. After the first fault it writes nothing more.
type saver struct {
	out    io.Writer
	format byte
	kind   frameKind
	e      *encoder
	items  int
	frames uint64
	err    error

	nodes    map[cluster.ID]numberedNode // that are written
	versions map[*cluster.Job]uint64     // that are written, with their numbers
}

// item begins an item of the part that is being written, made at about the given time; the caller writes it with the encoder.
func (s *saver) item(time int64) *encoder {
	if s.e != nil && len(s.e.b) > frameFlushSize {
		s.flush()
	}
	if s.e == nil {
		s.e = newEncoder(time)
	}
	s.items++
	return s.e
}

func (s *saver) flush() {
	if s.e == nil || s.err != nil {
		return
	}
	if s.e.err != nil {
		s.err = s.e.err
		return
	}
	head := binary.AppendVarint(nil, s.e.base)
	head = binary.AppendUvarint(head, uint64(s.items))
	frame := append([]byte{byte(s.kind)}, binary.AppendUvarint(nil, uint64(len(head)+len(s.e.b)))...)
	frame = append(frame, head...)
	sum := crc32.Update(crc32.Checksum([]byte{byte(s.kind)}, castagnoli), castagnoli, head)
	sum = crc32.Update(sum, castagnoli, s.e.b)
	tail := binary.LittleEndian.AppendUint32(nil, sum)
	for _, part := range [][]byte{frame, s.e.b, tail} {
		if _, err := s.out.Write(part); err != nil {
			s.err = err
			return
		}
	}
	s.e, s.items = nil, 0
	s.frames++
}

// Persist writes the whole state in a form that Restore reads; equal states are written alike. It may run
// while the store goes on.
func (sn *Snapshot) Persist(out io.Writer) error {
	s := &saver{out: out, format: sn.format(), nodes: map[cluster.ID]numberedNode{}, versions: map[*cluster.Job]uint64{}}
	if _, err := io.WriteString(out, snapshotMagic+string(rune(s.format))); err != nil {
		return fmt.Errorf("save state: %w", err)
	}
	for _, part := range snapshotSections {
		s.kind = part.kind
		part.save(sn, s)
		s.flush()
	}
	if s.err != nil {
		return fmt.Errorf("save state: %w", s.err)
	}
	return nil
}

// format is the version that the state is written in: the oldest one that can say it, so that servers of the release
// before go on reading what needs nothing new. The first did not know launches, the second
// not what happened to the counts of groups, the third no slots that grow, the fourth no rules of namespaces, the fifth no volumes, the sixth no
// grants of allocations, the seventh no networks of theirs, nor ports on host networks, the eighth no roles, nor
// deployments that are paused.
func (sn *Snapshot) format() byte {
	hasGrants, hasNetworks := false, false
	for a := range sn.Allocs() {
		if a.Role != cluster.RoleOrdinary {
			return 9
		}
		hasNetworks = hasNetworks || a.NetworkStatus != nil || needsPortFlags(a.Ports)
		hasGrants = hasGrants || len(a.Grants()) > 0
	}
	for d := range sn.ActiveDeployments() {
		if d.Status == cluster.DeploymentPaused {
			return 9
		}
	}
	if hasNetworks {
		return 8
	}
	if hasGrants {
		return 7
	}
	if sn.tables[Volumes].changed > 0 {
		return 6
	}
	for ns := range sn.Namespaces() {
		if ns.HasRules() {
			return 5
		}
	}
	if sn.allocs.isMonotonic() {
		return 4
	}
	format := byte(1)
	for _, number := range sn.jobNumbers.all() {
		switch entry := sn.jobs.at(number); {
		case len(entry.scaling) > 0:
			return 3
		case entry.launches != nil:
			format = 2
		}
	}
	for _, r := range sn.requests.all() {
		if r.result.LaunchID != "" {
			return 2
		}
	}
	return format
}

// tableCountOf is how many tables a format knows.
func tableCountOf(format byte) Table {
	if format < 6 {
		return Volumes
	}
	return tableCount
}

func (sn *Snapshot) saveHead(s *saver) {
	e := s.item(0)
	e.uint(sn.index)
	known := tableCountOf(s.format)
	e.uint(uint64(known))
	for _, t := range sn.tables[:known] {
		e.uint(t.changed)
		e.uint(t.removed)
	}
	grows := sn.allocs.isMonotonic()
	if s.format >= 5 {
		e.bool(grows)
	}
	if grows { // as all of format 4 do
		sn.allocs.slotNumbering.encode(e)
	}
}

func (sn *Snapshot) saveEnd(s *saver) { s.item(0).uint(s.frames) }
