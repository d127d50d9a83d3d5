// This file loads a saved snapshot of the state.

package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"runtime"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// Restore replaces the whole state with a saved snapshot and wakes all waiters. If it fails,
// nothing has changed.
func (s *Store) Restore(in io.Reader) error {
	w, err := load(in)
	if err != nil {
		return fmt.Errorf("restore state: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.w, s.haltErr = w, nil
	s.published.Store(w.publish())
	s.watches.wakeAll()
	s.events.publish(w.index, []*EventBatch{{Index: w.index, Missed: MissedRestored, size: 200}})
	return nil
}

// loader builds a writer from frames.
type loader struct {
	w             *writer
	format        byte
	tables        [tableCount]tableIndex
	last          frameKind
	frames        uint64
	ended         bool
	nodes         []*nodeEntry
	jobs          []*jobEntry
	present       []bool // whether each job is registered
	versions      []*jobVersionEntry
	pendingFrames []*allocFrame // frames being decoded, in order
}

func load(in io.Reader) (*writer, error) {
	r := bufio.NewReaderSize(in, 256<<10)
	head := make([]byte, len(snapshotMagic)+1)
	if _, err := io.ReadFull(r, head); err != nil || string(head[:len(snapshotMagic)]) != snapshotMagic {
		return nil, errors.New("not a state snapshot")
	}
	if v := head[len(snapshotMagic)]; v > formatVersion {
		return nil, fmt.Errorf("its format is version %d, but this release supports up to %d: %w", v, formatVersion, ErrNewer)
	}
	l := &loader{w: newWriter(), format: head[len(snapshotMagic)]}
	l.w.namespaces.Delete(cluster.DefaultNamespace)
	var frame bytes.Buffer
	for !l.ended {
		kind, err := readFrame(r, &frame)
		if err == nil {
			err = l.loadFrame(kind, frame.Bytes())
		}
		if err != nil {
			l.linkPendingFrames(0)
			return nil, err
		}
	}
	return l.finish()
}

// readFrame reads the next frame's body into the buffer and verifies its checksum.
func readFrame(r *bufio.Reader, frame *bytes.Buffer) (frameKind, error) {
	kind, err := r.ReadByte()
	if err != nil {
		return 0, truncationError(err)
	}
	length, err := binary.ReadUvarint(r)
	if err != nil {
		return 0, truncationError(err)
	}
	if length > maxFrameSize {
		return 0, fmt.Errorf("a part of %d bytes exceeds the maximum size: the snapshot is corrupt", length)
	}
	frame.Reset()
	if _, err := io.CopyN(frame, r, int64(length)); err != nil {
		return 0, truncationError(err)
	}
	var tail [4]byte
	if _, err := io.ReadFull(r, tail[:]); err != nil {
		return 0, truncationError(err)
	}
	sum := crc32.Update(crc32.Checksum([]byte{kind}, castagnoli), castagnoli, frame.Bytes())
	if sum != binary.LittleEndian.Uint32(tail[:]) {
		return 0, errors.New("checksum mismatch: the snapshot is corrupt")
	}
	return frameKind(kind), nil
}

// truncationError turns an unexpected end of input into a readable error.
func truncationError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the snapshot is truncated")
	}
	return err
}

func (l *loader) loadFrame(kind frameKind, body []byte) error {
	section := sectionIndex(kind)
	if section < 0 || section < sectionIndex(l.last) || l.last == 0 && kind != frameHead {
		return fmt.Errorf("a part of kind %d follows one of kind %d: the snapshot is corrupt", kind, l.last)
	}
	l.last = kind
	if kind == frameAllocs {
		l.frames++
		return l.decodeAhead(body)
	}
	if err := l.linkPendingFrames(0); err != nil {
		return err
	}
	if err := decodeFrame(kind, body, &codec.Decoder{Interner: &l.w.intern, Version: l.format}, func(d *codec.Decoder) { snapshotSections[section].load(l, d) }); err != nil {
		return err
	}
	l.frames++
	return nil
}

// decodeFrame reads the items of a frame with a new decoder.
func decodeFrame(kind frameKind, body []byte, d *codec.Decoder, item func(*codec.Decoder)) error {
	d.Buf, d.Typed = body, d.Version >= typedFieldsFormat
	d.Base = d.Int()
	for range d.Count() {
		if d.Err != nil {
			break
		}
		item(d)
	}
	if d.Err == nil && len(d.Buf) > 0 {
		d.Fail("%d bytes left over", len(d.Buf))
	}
	if d.Err != nil {
		return fmt.Errorf("read part of kind %d: %w", kind, d.Err)
	}
	return nil
}

// allocFrame is a frame of allocations that is decoded on its own goroutine. Allocations are the
// bulk of a state, and depend only on the nodes and versions before them.
type allocFrame struct {
	allocs []*cluster.Allocation
	err    error
	done   chan struct{}
}

// decodeAhead starts decoding a frame of allocations, and stores the oldest frames if too many are
// pending.
func (l *loader) decodeAhead(body []byte) error {
	f := &allocFrame{done: make(chan struct{})}
	body = bytes.Clone(body)
	nodes, versions, format := l.nodes, l.versions, l.format
	go func() {
		defer close(f.done)
		f.err = decodeFrame(frameAllocs, body, &codec.Decoder{Interner: new(codec.Interner), Version: format}, func(d *codec.Decoder) {
			f.allocs = append(f.allocs, decodeAlloc(d, nodes, versions))
		})
	}()
	l.pendingFrames = append(l.pendingFrames, f)
	return l.linkPendingFrames(runtime.GOMAXPROCS(0))
}

// linkPendingFrames waits for pending frames and stores their allocations in order, until at most
// left frames remain. After an error it waits for all of them.
func (l *loader) linkPendingFrames(left int) error {
	var err error
	for len(l.pendingFrames) > left || err != nil && len(l.pendingFrames) > 0 {
		f := l.pendingFrames[0]
		l.pendingFrames = l.pendingFrames[1:]
		<-f.done
		if err == nil {
			err = f.err
		}
		for _, a := range f.allocs {
			if err != nil {
				break
			}
			err = l.storeAlloc(a)
		}
	}
	return err
}

// storeAlloc stores an allocation if its slot is free.
func (l *loader) storeAlloc(a *cluster.Allocation) error {
	if slot := l.w.allocs.slotOf(a.ID); !l.w.allocs.isMonotonic() && slot >= firstMonotonicSlot || l.w.allocs.at(slot) != nil {
		return fmt.Errorf("allocation %s has slot %d, which is taken or too high", a.ID, slot)
	}
	l.w.linkAlloc(a)
	return nil
}

func (l *loader) loadHead(d *codec.Decoder) {
	l.w.index = d.Uint()
	known := tableCountOf(d.Version)
	if n := d.Uint(); n != uint64(known) {
		d.Fail("%d tables, not %d", n, known)
		return
	}
	for i := range l.tables[:known] {
		l.tables[i] = tableIndex{d.Uint(), d.Uint()}
	}
	if d.Version == 4 || d.Version >= 5 && d.Bool() {
		l.w.allocs.slotNumbering.decode(d)
	}
	l.w.hasTypedFields = d.Typed && d.Bool()
}

func (l *loader) loadEnd(d *codec.Decoder) {
	if frames := d.Uint(); frames != l.frames {
		d.Fail("%d parts were written, but %d were found", frames, l.frames)
	}
	l.ended = true
}

// finish does the checks and indexing that need all sections.
func (l *loader) finish() (*writer, error) {
	w := l.w
	if _, ok := w.namespaces.Get(cluster.DefaultNamespace); !ok {
		return nil, errors.New("the default namespace is missing: the snapshot is corrupt")
	}
	for i, entry := range l.jobs {
		if l.present[i] && entry.newest() == nil {
			return nil, fmt.Errorf("job %q has no version: the snapshot is corrupt", entry.key.ID)
		}
		if l.present[i] {
			w.indexLaunchToken(entry.job)
		}
		entry.dirty = false
		w.indexPeriodic(w.jobOf[entry.key], entry)
		w.indexNodePorts(w.jobOf[entry.key], entry)
	}
	slices.SortFunc(w.requestAges, compareAges)
	w.dirty = w.dirty[:0]
	w.finalizeEntry()
	w.tables = l.tables
	w.touched.reset()
	w.changes = nil
	return w, nil
}
