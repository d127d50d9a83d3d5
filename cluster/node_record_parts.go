// This file splits a node record into parts that fit in gossip packets, and reassembles them.

package cluster

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
)

// MaxRecordPart limits the bytes of one part, so that it fits in a packet with its signature. Only
// a header whose names and addresses exceed the limit is larger.
const MaxRecordPart = 900

// Limits of DecodeRecord. They allow a newer release to write larger parts than this one.
const (
	maxDecodedPart      = 4 << 10
	maxDecodedParts     = 1 << 14
	maxDecodedRecord    = 4 << 20
	maxDecodedEndpoints = 1 << 15
	maxDecodedDown      = 1 << 16
)

// RecordParts splits one node's records into parts for gossip. Part 0 is the header. Every other
// part holds the endpoints of one allocation, its membership in one named network, one fault, or
// down nodes that did not fit in the header.
// Positions are stable, so a change to one allocation changes one part. The zero value is ready to
// use. It is not safe for concurrent use.
type RecordParts struct {
	slots   []partSlot // for parts 1 and up
	omitted int
}

// partSlot is the content of one part: a piece of an allocation's endpoints, or of the down list.
// The zero value is a free slot.
type partSlot struct {
	key  pieceKey
	used bool
	data []byte
}

type pieceKey struct {
	alloc     ID // zero for the down list
	namespace string
	network   string // "" except for a membership in a named network
	piece     int
}

// recordHead is part 0.
type recordHead struct {
	*Record
	Down idList `json:"d,omitempty"`
}

// recordPart is any other part. Address is the default for its endpoints.
type recordPart struct {
	Alloc     ID               `json:"i,omitzero"`
	Namespace string           `json:"n,omitzero"` // "" is the default namespace
	Address   netip.Addr       `json:"a,omitzero"`
	Endpoints []partEndpoint   `json:"e,omitempty"`
	Down      idList           `json:"d,omitempty"`
	Network   *NetworkEndpoint `json:"w,omitempty"`
	Details   *networkDetails  `json:"x,omitempty"`
	Fault     *NodeFault       `json:"f,omitempty"`
}

// partEndpoint is an endpoint in a part. If More is set, it only adds tags to the same endpoint in
// another part.
type partEndpoint struct {
	Endpoint
	More bool `json:"m,omitzero"`
}

// idList is a concatenation of IDs, which takes 22 bytes of JSON per ID.
type idList []byte

func newIDList(ids []ID) idList {
	list := make(idList, 0, len(ids)*len(ID{}))
	for _, id := range ids {
		list = append(list, id[:]...)
	}
	return list
}

func (l idList) ids() []ID {
	all := make([]ID, 0, len(l)/len(ID{}))
	for id := range slices.Chunk(l, len(ID{})) {
		if len(id) == len(ID{}) {
			all = append(all, ID(id))
		}
	}
	return all
}

// Update returns the parts of the record. Content that is unchanged since the last call keeps its
// position and its bytes. An unused part is empty until it is reused, and the list never shrinks.
// The caller may keep the parts but must not modify them.
func (p *RecordParts) Update(r Record) [][]byte {
	p.omitted = 0
	head, rest := encodeHead(r)
	pieces := map[pieceKey][]byte{}
	for i, down := range slices.Collect(slices.Chunk(rest, downPerPart)) {
		pieces[pieceKey{piece: i}] = encodePart(recordPart{Down: newIDList(down)})
	}
	endpoints := slices.Clone(r.Endpoints)
	slices.SortStableFunc(endpoints, compareEndpoints)
	for len(endpoints) > 0 {
		first := endpoints[0]
		n := slices.IndexFunc(endpoints, func(e Endpoint) bool { return e.Alloc != first.Alloc || e.Namespace != first.Namespace })
		if n < 0 {
			n = len(endpoints)
		}
		for i, part := range p.encodeAlloc(endpoints[:n]) {
			pieces[pieceKey{alloc: first.Alloc, namespace: first.Namespace, piece: i}] = part
		}
		endpoints = endpoints[n:]
	}
	encodeNetworkEndpoints(pieces, r.NetworkEndpoints)
	encodeFaults(pieces, r.Faults)
	p.assign(pieces)
	parts := make([][]byte, 1, 1+len(p.slots))
	parts[0] = head
	for i := range p.slots {
		parts = append(parts, p.slots[i].data)
	}
	return parts
}

// Omitted returns the number of tags that the last Update dropped because each was longer than a
// part.
func (p *RecordParts) Omitted() int { return p.omitted }

// assign keeps each piece in its previous slot, and puts new pieces in free slots.
func (p *RecordParts) assign(pieces map[pieceKey][]byte) {
	for i := range p.slots {
		s := &p.slots[i]
		data, wanted := pieces[s.key]
		if !s.used || !wanted {
			*s = partSlot{}
			continue
		}
		s.data = data
		delete(pieces, s.key)
	}
	free := 0
	for _, key := range sortedPieces(pieces) {
		for free < len(p.slots) && p.slots[free].used {
			free++
		}
		if free == len(p.slots) {
			p.slots = append(p.slots, partSlot{})
		}
		p.slots[free] = partSlot{key, true, pieces[key]}
	}
}

func sortedPieces(pieces map[pieceKey][]byte) []pieceKey {
	keys := make([]pieceKey, 0, len(pieces))
	for key := range pieces {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(a, b pieceKey) int {
		return cmp.Or(a.alloc.Compare(b.alloc), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.network, b.network), cmp.Compare(a.piece, b.piece))
	})
	return keys
}

// downPerPart is the number of IDs that fit in one part.
const downPerPart = 40

// encodeHead returns part 0 with as many down nodes as fit, and the remaining down nodes.
func encodeHead(r Record) (head []byte, rest []ID) {
	down := slices.Compact(slices.SortedFunc(slices.Values(r.Down), ID.Compare))
	head = encodePart(recordHead{Record: &r})
	fit := min(len(down), max(0, (MaxRecordPart-len(head)-len(`,"d":""`)-2)*3/4/len(ID{})))
	if fit > 0 {
		head = encodePart(recordHead{&r, newIDList(down[:fit])})
	}
	return head, down[fit:]
}

// encodePart returns the JSON of a value that cannot fail to encode.
func encodePart(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}

// encodeAlloc returns the parts for one allocation's sorted endpoints. Part boundaries do not
// depend on which endpoints pass.
func (p *RecordParts) encodeAlloc(endpoints []Endpoint) [][]byte {
	blank := recordPart{Alloc: endpoints[0].Alloc, Namespace: endpoints[0].Namespace, Address: endpoints[0].Address}
	if blank.Namespace == DefaultNamespace {
		blank.Namespace = ""
	}
	empty := len(encodePart(blank)) + len(`,"e":[]`)
	var parts [][]byte
	part, size := blank, empty
	for _, e := range endpoints {
		for _, piece := range p.split(e, blank.Address, MaxRecordPart-empty) {
			more := len(encodePart(piece)) + len(`,"o":true`)
			if size+more > MaxRecordPart && len(part.Endpoints) > 0 {
				parts = append(parts, encodePart(part))
				part, size = blank, empty
			}
			part.Endpoints = append(part.Endpoints, piece)
			size += more
		}
	}
	return append(parts, encodePart(part))
}

// split divides an endpoint into pieces of at most limit bytes. Pieces after the first hold only
// further tags.
func (p *RecordParts) split(e Endpoint, common netip.Addr, limit int) []partEndpoint {
	tags := e.Tags
	if e.Address == common {
		e.Address = netip.Addr{}
	}
	e.Tags = nil
	bare := partEndpoint{Endpoint: e, More: true}
	bare.Passing = true
	room := limit - len(encodePart(bare)) - len(`,"t":[],`)
	pieces := []partEndpoint{{Endpoint: e}}
	used := 0
	for _, tag := range tags {
		size := len(encodePart(tag)) + 1
		if size > room {
			p.omitted++
			continue
		}
		if used+size > room {
			pieces = append(pieces, partEndpoint{Endpoint: e, More: true})
			used = 0
		}
		used += size
		last := &pieces[len(pieces)-1]
		last.Tags = append(last.Tags, tag)
	}
	return pieces
}

// compareEndpoints defines the order of endpoints in a decoded record.
func compareEndpoints(a, b Endpoint) int {
	return cmp.Or(a.Alloc.Compare(b.Alloc), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Service, b.Service),
		a.Address.Compare(b.Address), cmp.Compare(a.Port, b.Port))
}

// DecodeRecord decodes the output of Update from any release, ignoring unknown fields and empty
// parts. The parts can come from different versions of the record, because each allocation's
// endpoints are valid on their own. A missing header or a malformed part is an error. Endpoints are
// sorted by allocation, namespace and service, and down nodes by ID.
func DecodeRecord(node ID, parts [][]byte) (Record, error) {
	if err := checkParts(node, parts); err != nil {
		return Record{}, err
	}
	var r Record
	head := recordHead{Record: &r}
	if err := json.Unmarshal(parts[0], &head); err != nil || head.Record == nil {
		return Record{}, Errorf(CodeInvalid, "decode record of node %s: invalid header: %w", node, err)
	}
	r.Node, r.Address = node, r.Address.Unmap().WithZone("")
	r.Down = head.Down.ids()
	var more []Endpoint
	var details []recordPart
	for i, data := range parts[1:] {
		if len(data) == 0 {
			continue
		}
		var part recordPart
		if err := json.Unmarshal(data, &part); err != nil {
			return Record{}, Errorf(CodeInvalid, "decode record of node %s: invalid part %d: %w", node, i+1, err)
		}
		r.Down = append(r.Down, part.Down.ids()...)
		if part.Fault != nil && len(r.Faults) < maxNodeFaults {
			r.Faults = append(r.Faults, *part.Fault)
		}
		if e := part.Network; e != nil {
			e.Alloc, e.Namespace = part.Alloc, cmp.Or(part.Namespace, DefaultNamespace)
			e.Addresses = slices.DeleteFunc(e.Addresses, func(a netip.Addr) bool { return !a.IsValid() })
			r.NetworkEndpoints = append(r.NetworkEndpoints, *e)
		}
		if part.Details != nil {
			details = append(details, recordPart{Alloc: part.Alloc, Namespace: cmp.Or(part.Namespace, DefaultNamespace), Details: part.Details})
		}
		for _, e := range part.Endpoints {
			if e.More {
				more = append(more, part.expand(e))
			} else if e.Service != "" {
				r.Endpoints = append(r.Endpoints, part.expand(e))
			}
		}
		if len(r.Endpoints)+len(more) > maxDecodedEndpoints || len(r.Down) > maxDecodedDown {
			return Record{}, Errorf(CodeTooLarge, "decode record of node %s: more than %d endpoints or %d down nodes", node, maxDecodedEndpoints, maxDecodedDown)
		}
	}
	slices.SortStableFunc(r.Endpoints, compareEndpoints)
	addTags(r.Endpoints, more)
	r.NetworkEndpoints = mergeNetworkEndpoints(r.NetworkEndpoints)
	addNetworkDetails(r.NetworkEndpoints, details)
	slices.SortFunc(r.Down, ID.Compare)
	if r.Down = slices.Compact(r.Down); len(r.Down) == 0 {
		r.Down = nil
	}
	return r, nil
}

func checkParts(node ID, parts [][]byte) error {
	total := 0
	for i, part := range parts {
		if total += len(part); len(part) > maxDecodedPart {
			return Errorf(CodeTooLarge, "decode record of node %s: part %d has %d bytes, the limit is %d", node, i, len(part), maxDecodedPart)
		}
	}
	switch {
	case len(parts) == 0 || len(parts[0]) == 0:
		return Errorf(CodeInvalid, "decode record of node %s: missing header", node)
	case len(parts) > maxDecodedParts || total > maxDecodedRecord:
		return Errorf(CodeTooLarge, "decode record of node %s: it has %d parts and %d bytes, the limits are %d and %d", node, len(parts), total, maxDecodedParts, maxDecodedRecord)
	}
	return nil
}

// expand fills in the endpoint's fields that the part stores once for all.
func (p *recordPart) expand(e partEndpoint) Endpoint {
	e.Alloc, e.Namespace = p.Alloc, cmp.Or(p.Namespace, DefaultNamespace)
	if !e.Address.IsValid() {
		e.Address = p.Address
	}
	e.Address = e.Address.Unmap().WithZone("")
	return e.Endpoint
}

// addTags appends tags from other parts to the sorted endpoints. Tags of an endpoint that has not
// arrived yet are dropped.
func addTags(endpoints, more []Endpoint) {
	for _, m := range more {
		if at, found := slices.BinarySearchFunc(endpoints, m, compareEndpoints); found {
			endpoints[at].Tags = append(endpoints[at].Tags, m.Tags...)
		}
	}
}
