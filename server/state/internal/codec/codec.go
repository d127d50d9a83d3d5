// Package codec implements the compact binary encoding of Raft log entries and state snapshots.
//
// The encoding is a stored format, so the bytes that a method writes must never change. It has no
// field tags: a reader must make the same sequence of calls as the writer.
package codec

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Encoder appends values to a buffer. A repeated string or ID is written once and referenced
// afterwards, so a plan with a thousand placements contains its group name once.
type Encoder struct {
	Buf  []byte // the output so far
	Base int64  // times are written relative to it
	Err  error  // the first error

	Typed        bool // typed fields are written; see TypedField
	OmittedTyped bool // a typed field with a value was not written

	strings map[string]uint64
	ids     map[cluster.ID]uint64
}

// NewEncoder returns an empty Encoder that writes times relative to base.
func NewEncoder(base int64) *Encoder {
	return &Encoder{Base: base, strings: map[string]uint64{}, ids: map[cluster.ID]uint64{}}
}

// TypedField reports whether to write a field that only the typed encoding has. isSet specifies
// whether the field has a value.
func (e *Encoder) TypedField(isSet bool) bool {
	e.OmittedTyped = e.OmittedTyped || isSet && !e.Typed
	return e.Typed
}

// Byte writes one byte.
func (e *Encoder) Byte(v byte) { e.Buf = append(e.Buf, v) }

// Uint writes an unsigned varint.
func (e *Encoder) Uint(v uint64) { e.Buf = binary.AppendUvarint(e.Buf, v) }

// Int writes a signed varint.
func (e *Encoder) Int(v int64) { e.Buf = binary.AppendVarint(e.Buf, v) }

// Bool writes a boolean as one byte.
func (e *Encoder) Bool(v bool) {
	if v {
		e.Byte(1)
		return
	}
	e.Byte(0)
}

// Time writes a time in Unix nanoseconds, relative to Base. Zero is preserved.
func (e *Encoder) Time(t int64) {
	e.Bool(t != 0)
	if t != 0 {
		e.Int(t - e.Base)
	}
}

// String writes a string in full the first time, and as a reference afterwards.
func (e *Encoder) String(s string) {
	if ref, ok := e.strings[s]; ok {
		e.Uint(ref)
		return
	}
	e.strings[s] = uint64(len(e.strings)) + 1
	e.Uint(0)
	e.Bytes(s)
}

// Bytes writes a length-prefixed string. Use it for strings that do not repeat.
func (e *Encoder) Bytes(s string) {
	e.Uint(uint64(len(s)))
	e.Buf = append(e.Buf, s...)
}

// ID writes an ID in full the first time, and as a reference afterwards. Use RawID for IDs that do
// not repeat.
func (e *Encoder) ID(id cluster.ID) {
	if ref, ok := e.ids[id]; ok {
		e.Uint(ref)
		return
	}
	e.ids[id] = uint64(len(e.ids)) + 1
	e.Uint(0)
	e.RawID(id)
}

// RawID writes the 16 bytes of an ID.
func (e *Encoder) RawID(id cluster.ID) { e.Buf = append(e.Buf, id[:]...) }

// JSON writes v as length-prefixed JSON, and sets Err on failure. It is meant for rare objects with
// many fields. Callers strip the JSON methods of the top-level type where these define the API
// format.
func (e *Encoder) JSON(v any) {
	text, err := json.Marshal(v)
	if err != nil && e.Err == nil {
		e.Err = err
	}
	e.Bytes(string(text))
}

// EncodeMap writes a map in key order, calling value for each value.
func EncodeMap[V any](e *Encoder, m map[string]V, value func(V)) {
	e.Uint(uint64(len(m)))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		e.String(key)
		value(m[key])
	}
}

// EncodeSlice writes a slice, calling item for each element.
func EncodeSlice[T any](e *Encoder, s []T, item func(*T)) {
	e.Uint(uint64(len(s)))
	for i := range s {
		item(&s[i])
	}
}

// Decoder reads what an Encoder wrote. After the first error, every read returns zero and Err holds
// the error. It never allocates in proportion to a length that the input only claims.
type Decoder struct {
	Buf      []byte    // the unread input
	Base     int64     // times are read relative to it
	Version  byte      // format version of the input, for use by callers
	Typed    bool      // the input has typed fields, for use by callers
	Interner *Interner // may be nil
	Err      error     // the first error

	strings []string
	ids     []cluster.ID
}

// Fail sets Err unless it is already set, and discards the remaining input.
func (d *Decoder) Fail(format string, args ...any) {
	if d.Err == nil {
		d.Err = fmt.Errorf(format, args...)
	}
	d.Buf = nil
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if len(d.Buf) == 0 {
		d.Fail("unexpected end of input")
		return 0
	}
	v := d.Buf[0]
	d.Buf = d.Buf[1:]
	return v
}

// Bool reads a boolean.
func (d *Decoder) Bool() bool {
	v := d.Byte()
	if v > 1 {
		d.Fail("invalid boolean %d", v)
	}
	return v == 1
}

// Uint reads an unsigned varint.
func (d *Decoder) Uint() uint64 {
	if len(d.Buf) > 0 && d.Buf[0] < 0x80 {
		v := uint64(d.Buf[0])
		d.Buf = d.Buf[1:]
		return v
	}
	v, n := binary.Uvarint(d.Buf)
	if n <= 0 {
		d.Fail("unexpected end of input in a number")
		return 0
	}
	d.Buf = d.Buf[n:]
	return v
}

// Int reads a signed varint.
func (d *Decoder) Int() int64 {
	v := d.Uint()
	return int64(v>>1) ^ -int64(v&1)
}

// Time reads a time that Encoder.Time wrote.
func (d *Decoder) Time() int64 {
	if !d.Bool() {
		return 0
	}
	return d.Int() + d.Base
}

// Count reads the number of items that follow, each of which takes at least one byte.
func (d *Decoder) Count() int {
	n := d.Uint()
	if n > uint64(len(d.Buf)) {
		d.Fail("%d items in %d bytes", n, len(d.Buf))
		return 0
	}
	return int(n)
}

// take reads the next n bytes. The result aliases the input.
func (d *Decoder) take(n uint64) []byte {
	if n > uint64(len(d.Buf)) {
		d.Fail("%d bytes needed, %d left", n, len(d.Buf))
		return nil
	}
	v := d.Buf[:n:n]
	d.Buf = d.Buf[n:]
	return v
}

// Bytes reads length-prefixed bytes. The result aliases the input.
func (d *Decoder) Bytes() []byte { return d.take(d.Uint()) }

// String reads a string that Encoder.String wrote.
func (d *Decoder) String() string {
	ref := d.Uint()
	if ref > 0 {
		if ref > uint64(len(d.strings)) {
			d.Fail("reference to string %d of %d", ref, len(d.strings))
			return ""
		}
		return d.strings[ref-1]
	}
	s := d.Interner.intern(d.Bytes())
	if d.Err == nil {
		d.strings = append(d.strings, s)
	}
	return s
}

// ID reads an ID that Encoder.ID wrote.
func (d *Decoder) ID() cluster.ID {
	ref := d.Uint()
	if ref > 0 {
		if ref > uint64(len(d.ids)) {
			d.Fail("reference to ID %d of %d", ref, len(d.ids))
			return cluster.ID{}
		}
		return d.ids[ref-1]
	}
	id := d.RawID()
	if d.Err == nil {
		d.ids = append(d.ids, id)
	}
	return id
}

// RawID reads the 16 bytes of an ID.
func (d *Decoder) RawID() (id cluster.ID) {
	copy(id[:], d.take(uint64(len(id))))
	return id
}

// JSON reads length-prefixed JSON into v.
func (d *Decoder) JSON(v any) {
	text := d.Bytes()
	if d.Err != nil {
		return
	}
	if err := json.Unmarshal(text, v); err != nil {
		d.Fail("%w", err)
	}
}

// Int32 reads a signed varint, and fails if it does not fit into an int32.
func (d *Decoder) Int32() int32 {
	v := d.Int()
	if int64(int32(v)) != v {
		d.Fail("number %d is out of range", v)
		return 0
	}
	return int32(v)
}

// DecodeMap reads a map, calling value for each value. An empty map is returned as nil.
func DecodeMap[V any](d *Decoder, value func() V) map[string]V {
	n := d.Count()
	if n == 0 {
		return nil
	}
	m := make(map[string]V, min(n, 64))
	for range n {
		if d.Err != nil {
			return nil
		}
		key := d.String()
		m[key] = value()
	}
	return m
}

// DecodeSlice reads a slice, calling item for each element. An empty slice is returned as nil.
func DecodeSlice[T any](d *Decoder, item func(*T)) []T {
	n := d.Count()
	if n == 0 {
		return nil
	}
	s := make([]T, 0, min(n, 1024))
	for range n {
		if d.Err != nil {
			return nil
		}
		if len(s) == cap(s) {
			s = slices.Grow(s, min(n-len(s), 7*len(s))) // grow in proportion to the items already read
		}
		s = append(s, *new(T))
		item(&s[len(s)-1])
	}
	return slices.Clip(s)
}

// Interner lets equal short strings share memory. It resets when it grows too large. The zero value
// is ready to use, and a nil Interner shares nothing.
type Interner struct{ known map[string]string }

const (
	maxInternLength = 64
	maxInterned     = 1 << 16
)

func (in *Interner) intern(b []byte) string {
	if in == nil || len(b) > maxInternLength {
		return string(b)
	}
	if s, ok := in.known[string(b)]; ok {
		return s
	}
	if in.known == nil || len(in.known) >= maxInterned {
		in.known = make(map[string]string)
	}
	s := string(b)
	in.known[s] = s
	return s
}

// EncodeOptional writes whether v is set, and then v if it is.
func EncodeOptional[T any](e *Encoder, v *T, encode func(*Encoder, *T)) {
	e.Bool(v != nil)
	if v != nil {
		encode(e, v)
	}
}

// DecodeOptional reads a value that EncodeOptional wrote, or returns nil if it was not set.
func DecodeOptional[T any](d *Decoder, decode func(*Decoder, *T)) *T {
	if !d.Bool() {
		return nil
	}
	v := new(T)
	decode(d, v)
	return v
}

// EncodeIDs writes a slice of IDs that do not repeat.
func EncodeIDs(e *Encoder, ids []cluster.ID) {
	EncodeSlice(e, ids, func(id *cluster.ID) { e.RawID(*id) })
}

// DecodeIDs reads a slice that EncodeIDs wrote.
func DecodeIDs(d *Decoder) []cluster.ID {
	return DecodeSlice(d, func(id *cluster.ID) { *id = d.RawID() })
}
