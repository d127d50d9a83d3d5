package gossip

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
)

var testNodeID = cluster.ID{7}

// drawPart draws a part that a malicious node could sign, with inconsistent versions, vectors and
// bodies.
func drawPart(t *rapid.T) recordPart {
	p := recordPart{
		node: testNodeID, count: 4, left: rapid.Bool().Draw(t, "left"),
		version: version{rapid.Uint64Range(1, 2).Draw(t, "registration"), rapid.Uint64Range(1, 4).Draw(t, "edition")},
		vector:  [32]byte{rapid.Byte().Draw(t, "vector") % 3},
	}
	p = p.withBody(rapid.IntRange(0, 3).Draw(t, "index"), []byte{rapid.Byte().Draw(t, "body") % 3})
	p.signature = []byte{1}
	if rapid.Bool().Draw(t, "header only") {
		p.body = nil
	}
	return p
}

func shuffled(t *rapid.T, parts []recordPart) []recordPart {
	all := slices.Clone(parts)
	for range rapid.IntRange(0, 5).Draw(t, "repeated") {
		if len(parts) > 0 {
			all = append(all, parts[rapid.IntRange(0, len(parts)-1).Draw(t, "which")])
		}
	}
	random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "order"), 0))
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// Merging is commutative, associative and idempotent for any input.
func TestMergeIsSetUnion(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		parts := rapid.SliceOfN(rapid.Custom(drawPart), 0, 12).Draw(t, "parts")
		base := nodeRecord{base: publication{certificate: []byte("c"), bodies: [][]byte{{1}}}.nextParts(nil, recordPart{node: testNodeID, version: version{1, 2}})}
		for _, start := range []nodeRecord{{}, base} {
			want := start.merge(parts...)
			one := start
			for _, p := range shuffled(t, parts) {
				one = one.merge(p)
			}
			cut := rapid.IntRange(0, len(parts)).Draw(t, "cut")
			two := start.merge(parts[cut:]...).merge(parts[:cut]...)
			for _, got := range []nodeRecord{one, two} {
				if len(got.partial)+len(want.partial) > 0 && !reflect.DeepEqual(got, want) {
					t.Fatalf("got  %v\nwant %v", got, want)
				}
			}
		}
	})
}

// drawHistory draws a node's successive records and all parts that it sent.
func drawHistory(t *rapid.T) (records [][]recordPart, sent []recordPart) {
	certificate := []byte("certificate 1")
	var last []recordPart
	registration, edition := uint64(1), uint64(0)
	for range rapid.IntRange(1, 8).Draw(t, "publications") {
		bodies := make([][]byte, rapid.IntRange(0, 5).Draw(t, "parts"))
		for i := range bodies {
			bodies[i] = []byte{rapid.Byte().Draw(t, "body") % 3}
		}
		switch rapid.IntRange(0, 9).Draw(t, "what") {
		case 0:
			certificate = append(certificate, 'x')
		case 1: // a wiped disk
			registration, edition, last = registration+1, 0, nil
		case 2: // a restart
			edition, last = edition+100, nil
		}
		edition++
		left := rapid.IntRange(0, 9).Draw(t, "left") == 0
		if left {
			bodies = nil
		}
		next := publication{certificate, bodies, left}.nextParts(last, recordPart{node: testNodeID, version: version{registration, edition}})
		if next == nil {
			continue
		}
		for i := range next {
			if next[i].signature == nil {
				next[i].signature = []byte{1}
				sent = append(sent, next[i])
			}
		}
		last = next
		records = append(records, next)
	}
	return records, sent
}

// A node with all parts of the last publication shows exactly that one, whatever was lost before.
// Any other node shows some complete earlier publication.
func TestRecordConvergesToLastPublication(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		records, sent := drawHistory(t)
		last := records[len(records)-1]
		var got []recordPart
		for _, p := range sent {
			if rapid.Bool().Draw(t, "arrives") {
				got = append(got, p)
			}
		}
		var r nodeRecord
		for _, p := range shuffled(t, got) {
			r = r.merge(p).promote()
			if r.base != nil && !slices.ContainsFunc(records, func(was []recordPart) bool { return reflect.DeepEqual(was, r.base) }) {
				t.Fatalf("the record has parts that were never published together: %v", r.base)
			}
		}
		for _, p := range shuffled(t, last) {
			r = r.merge(p).promote()
		}
		if !reflect.DeepEqual(r.base, last) || len(r.partial) > 0 {
			t.Fatalf("got  %v\nwant %v", r.base, last)
		}
	})
}

// A delta from any earlier complete record yields the last one.
func TestDeltaCompletesRecord(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		records, _ := drawHistory(t)
		have := nodeRecord{base: records[rapid.IntRange(0, len(records)-1).Draw(t, "have")]}
		last := nodeRecord{base: records[len(records)-1]}
		head, _ := have.head()
		delta := last.partsSince(head.version)
		if got := have.merge(delta...).promote(); !reflect.DeepEqual(got.base, last.base) {
			t.Fatalf("got  %v\nwant %v", got.base, last.base)
		}
	})
}

func TestLargeResponsesArePaginated(t *testing.T) {
	records := map[cluster.ID]nodeRecord{}
	var items []fetchItem
	want := 0
	for i := range 5 {
		id := cluster.ID{byte(i + 1)}
		var bodies [][]byte
		for j := range 40 {
			bodies = append(bodies, bytes.Repeat([]byte{byte(j)}, maxBody-j))
		}
		all := publication{certificate: []byte("c"), bodies: bodies}.nextParts(nil, recordPart{node: id, version: version{1, 1}})
		records[id] = nodeRecord{base: all}
		items = append(items, fetchItem{node: id})
		want += len(all)
	}
	got, rounds := 0, 0
	for items != nil {
		b := buildResponse(items, func(id cluster.ID) nodeRecord { return records[id] }).encode()
		if len(b) > MaxAnswer {
			t.Fatalf("response has %d bytes, want at most %d", len(b), MaxAnswer)
		}
		a, err := decodeResponse(b)
		if err != nil {
			t.Fatal(err)
		}
		got += len(a.parts)
		rounds++
		items = a.remaining(items)
	}
	if got != want || rounds < 2 {
		t.Errorf("got %d of %d parts in %d rounds, want all in at least 2", got, want, rounds)
	}
}

// A part of Inline bytes fits into one packet.
func TestInlinePartFitsInPacket(t *testing.T) {
	p := recordPart{node: testNodeID, count: 1, version: version{1, 1}, signature: make([]byte, 72)}.withBody(0, make([]byte, Inline))
	if n := len(encodePart(p)); n > maxPacket {
		t.Errorf("encoded part has %d bytes, want at most %d", n, maxPacket)
	}
	// memberlist's overhead: label, encryption, compound header and entry, message type.
	if n := maxPacket + 2 + 64 + 29 + 2 + 2 + 1; n > packetSize {
		t.Errorf("a message of %d bytes needs a packet of %d, want at most %d", maxPacket, n, packetSize)
	}
}

func FuzzMessage(f *testing.F) {
	p := recordPart{node: testNodeID, count: 2, version: version{3, 4}, signature: []byte("signed")}.withBody(1, []byte("body"))
	f.Add(encodePart(p))
	f.Add(encodeAnnounce(p, cluster.ID{9}))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b)
		if err != nil {
			return
		}
		again := encodePart(m.part)
		if !m.announcer.IsZero() {
			again = encodeAnnounce(m.part, m.announcer)
		}
		if !bytes.Equal(again, b) {
			t.Errorf("round trip changed %x to %x", b, again)
		}
		r := nodeRecord{}.merge(m.part).promote()
		r.knows(m.part)
		r.conflictsWith(m.part)
	})
}

func FuzzSummary(f *testing.F) {
	f.Add(summary{testNodeID, []recordDigest{{node: testNodeID, version: version{1, 2}}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := decodeSummary(b); err == nil && !bytes.Equal(s.encode(), b) {
			t.Errorf("round trip changed %x to %x", b, s.encode())
		}
	})
}

func FuzzRequest(f *testing.F) {
	f.Add(encodeRequest([]fetchItem{{testNodeID, version{1, 2}, 3}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		items, err := decodeRequest(b)
		if err != nil {
			return
		}
		if !bytes.Equal(encodeRequest(items), b) {
			t.Errorf("round trip changed %x to %x", b, encodeRequest(items))
		}
		all := publication{certificate: []byte("c"), bodies: [][]byte{{1}, {2}}}.nextParts(nil, recordPart{node: testNodeID, version: version{1, 1}})
		buildResponse(items, func(cluster.ID) nodeRecord { return nodeRecord{base: all} })
	})
}

func FuzzResponse(f *testing.F) {
	all := publication{certificate: []byte("c"), bodies: [][]byte{{1}, {2}}}.nextParts(nil, recordPart{node: testNodeID, version: version{1, 1}})
	f.Add(fetchResponse{parts: all, more: true, next: 1, from: 2}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := decodeResponse(b)
		if err != nil {
			return
		}
		if !bytes.Equal(a.encode(), b) {
			t.Errorf("round trip changed %x to %x", b, a.encode())
		}
		a.remaining([]fetchItem{{}, {}})
		nodeRecord{}.merge(a.parts...).promote()
	})
}

func FuzzName(f *testing.F) {
	f.Add("3d6ef362-0000-4000-8000-000002000000@10.0.0.2:4648")
	f.Fuzz(func(t *testing.T, name string) {
		if id, at, err := parseName(name); err == nil && nameOf(id, at) != name {
			t.Errorf("name %q parses as %v at %v, which formats differently", name, id, at)
		}
		parseMeta([]byte(name))
	})
}
