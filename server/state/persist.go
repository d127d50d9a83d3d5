// This file writes snapshots of the state and defines their format.

package state

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// A saved snapshot consists of snapshotMagic, a format version and frames. A frame is a kind byte,
// the body length as a varint, the body, and the CRC-32C of kind and body. A body is a base time,
// an item count and the items.
//
// Sections appear in a fixed order, each in as many frames as it needs. Frames are self-contained,
// so none needs much memory. Jobs, versions and nodes are numbered in order of appearance, and
// later sections refer to these numbers.
const (
	snapshotMagic  = "clusterS"
	formatVersion  = 14        // newest version that can be read; Snapshot.format chooses the one to write
	frameFlushSize = 128 << 10 // a longer frame is flushed
	maxFrameSize   = 64 << 20  // a longer frame is rejected
)

// frameKind identifies a section. A released number never changes its meaning, so add new ones at
// the end.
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
	framePreemptions
)

// snapshotSections lists the sections of a saved snapshot in order. save writes all items of a
// section, and load reads one item.
var snapshotSections = []struct {
	kind frameKind
	save func(*Snapshot, *saver)
	load func(*loader, *codec.Decoder)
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
	{frameAllocs, (*Snapshot).saveAllocs, nil}, // the bulk of a state; see decodeAhead
	{frameServices, (*Snapshot).saveServices, (*loader).loadService},
	{frameVolumes, (*Snapshot).saveVolumes, (*loader).loadVolume},
	{frameClaims, (*Snapshot).saveClaims, (*loader).loadClaim},
	{framePreemptions, (*Snapshot).savePreemptions, (*loader).loadPreemption},
	{frameEnd, (*Snapshot).saveEnd, (*loader).loadEnd},
}

// sectionIndex returns the position of a section in snapshotSections, or -1.
func sectionIndex(kind frameKind) int {
	for i := range snapshotSections {
		if snapshotSections[i].kind == kind {
			return i
		}
	}
	return -1
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// saver writes frames. After the first error it writes nothing more.
type saver struct {
	out    io.Writer
	format byte
	kind   frameKind
	e      *codec.Encoder
	items  int
	frames uint64
	err    error

	nodes    map[cluster.ID]numberedNode // nodes written so far
	versions map[*cluster.Job]uint64     // job versions written so far, with their numbers
}

// item starts an item of the current section and returns the encoder to write it with. time is the
// item's approximate time.
func (s *saver) item(time int64) *codec.Encoder {
	if s.e != nil && len(s.e.Buf) > frameFlushSize {
		s.flush()
	}
	if s.e == nil {
		s.e = codec.NewEncoder(time)
		s.e.Typed = s.format >= typedFieldsFormat
	}
	s.items++
	return s.e
}

func (s *saver) flush() {
	if s.e == nil || s.err != nil {
		return
	}
	if s.e.Err != nil {
		s.err = s.e.Err
		return
	}
	head := binary.AppendVarint(nil, s.e.Base)
	head = binary.AppendUvarint(head, uint64(s.items))
	frame := append([]byte{byte(s.kind)}, binary.AppendUvarint(nil, uint64(len(head)+len(s.e.Buf)))...)
	frame = append(frame, head...)
	sum := crc32.Update(crc32.Checksum([]byte{byte(s.kind)}, castagnoli), castagnoli, head)
	sum = crc32.Update(sum, castagnoli, s.e.Buf)
	tail := binary.LittleEndian.AppendUint32(nil, sum)
	for _, part := range [][]byte{frame, s.e.Buf, tail} {
		if _, err := s.out.Write(part); err != nil {
			s.err = err
			return
		}
	}
	s.e, s.items = nil, 0
	s.frames++
}

// Persist writes the whole state in the format that Restore reads. Equal states have equal
// encodings. It may run while the store applies entries.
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

// format returns the oldest format version that can express the state, so that servers of the
// previous release can read a state without new features. Version 2 added launches, 3 scaling
// events, 4 monotonic slots, 5 namespace rules, 6 volumes, 7 allocation grants, 8 allocation
// networks and ports on host networks, 9 allocation roles and paused deployments, 10 deleted
// service registrations, 11 gated job features, 12 preemptions, and 13 the host access of jobs,
// typed fields and replicated volumes.
func (sn *Snapshot) format() byte {
	if sn.hasTypedFields {
		return max(typedFieldsFormat, sn.jobFormat())
	}
	hasGrants, hasNetworks, hasRoles, hasDeregistered := false, false, false, false
	for a := range sn.Allocs() {
		if isPartOfPreemption(a) {
			return max(preemptionFormat, sn.jobFormat())
		}
		hasDeregistered = hasDeregistered || a.Rare != nil && a.Rare.Deregistered != 0
		hasRoles = hasRoles || a.Role != cluster.RoleOrdinary
		hasNetworks = hasNetworks || a.NetworkStatus != nil || needsPortFlags(a.Ports)
		hasGrants = hasGrants || len(a.Grants()) > 0
	}
	if format := sn.jobFormat(); format != 0 {
		return format
	}
	if hasDeregistered {
		return 10
	}
	if hasRoles {
		return 9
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
	for _, number := range sn.jobNumbers.All() {
		switch entry := sn.jobs.At(number); {
		case len(entry.scaling) > 0:
			return 3
		case entry.launches != nil:
			format = 2
		}
	}
	for _, r := range sn.requests.All() {
		if r.result.LaunchID != "" {
			return 2
		}
	}
	return format
}

// tableCountOf returns the number of tables in a format version.
func tableCountOf(format byte) Table {
	if format < 6 {
		return Volumes
	}
	return tableCount
}

func (sn *Snapshot) saveHead(s *saver) {
	e := s.item(0)
	e.Uint(sn.index)
	known := tableCountOf(s.format)
	e.Uint(uint64(known))
	for _, t := range sn.tables[:known] {
		e.Uint(t.changed)
		e.Uint(t.removed)
	}
	grows := sn.allocs.isMonotonic()
	if s.format >= 5 {
		e.Bool(grows)
	}
	if grows { // always true in format 4
		sn.allocs.slotNumbering.encode(e)
	}
	if e.Typed {
		e.Bool(sn.hasTypedFields)
	}
}

func (sn *Snapshot) saveEnd(s *saver) { s.item(0).Uint(s.frames) }
