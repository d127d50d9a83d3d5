// This file merges record parts into complete publications.

package gossip

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
)

// nodeRecord holds the known parts of one node: the newest complete publication and parts of newer
// ones. The zero value is empty. It is a value type: merge and promote return a new record. All
// parts must already be verified.
type nodeRecord struct {
	base    []recordPart          // the complete publication, by index; nil if none
	partial map[uint16]recordPart // parts newer than base; the newest for each index
}

// publicationKey identifies a publication.
type publicationKey struct {
	version version
	vector  [32]byte
}

func (k publicationKey) compare(o publicationKey) int {
	return cmp.Or(k.version.compare(o.version), bytes.Compare(k.vector[:], o.vector[:]))
}

func (p recordPart) key() publicationKey { return publicationKey{p.version, p.vector} }

// newestPart returns the part that belongs to the newest publication.
func newestPart(parts func(yield func(recordPart) bool)) (recordPart, bool) {
	var best recordPart
	found := false
	for p := range parts {
		if !found || p.compare(best) > 0 {
			best, found = p, true
		}
	}
	return best, found
}

// head returns the header of the complete publication.
func (r nodeRecord) head() (recordPart, bool) {
	if len(r.base) == 0 {
		return recordPart{}, false
	}
	best := &r.base[0]
	for i := range r.base[1:] {
		p := &r.base[i+1]
		if order := p.version.compare(best.version); order > 0 || order == 0 && p.compare(*best) > 0 {
			best = p
		}
	}
	return *best, true
}

// newestKnown returns the header of the newest known publication, complete or not.
func (r nodeRecord) newestKnown() (recordPart, bool) {
	if p, ok := newestPart(maps.Values(r.partial)); ok {
		return p, true
	}
	return r.head()
}

// certificate returns the certificate with the fingerprint, or nil if it is not available.
func (r nodeRecord) certificate(certID [8]byte) []byte {
	for _, p := range []recordPart{r.partial[0], r.first()} {
		if p.body != nil && fingerprint(p.body) == certID {
			return p.body
		}
	}
	return nil
}

func (r nodeRecord) first() recordPart {
	if len(r.base) == 0 {
		return recordPart{}
	}
	return r.base[0]
}

// knows reports whether merging the part would change nothing.
func (r nodeRecord) knows(p recordPart) bool {
	if head, ok := r.head(); ok && p.key().compare(head.key()) <= 0 {
		return true
	}
	old, ok := r.partial[p.index]
	if !ok {
		return false
	}
	order := p.compare(old)
	return order < 0 || order == 0 && (p.body == nil || old.body != nil)
}

// conflictsWith reports whether the part has different content for a known version, which no honest
// node signs.
func (r nodeRecord) conflictsWith(p recordPart) bool {
	differs := func(old recordPart) bool {
		return old.version == p.version && (old.vector != p.vector || old.index == p.index && old.hash != p.hash)
	}
	if head, ok := r.head(); ok && differs(head) {
		return true
	}
	for _, old := range r.partial {
		if differs(old) {
			return true
		}
	}
	return false
}

// merge returns the record with the parts added. Their order and repetition do not matter.
func (r nodeRecord) merge(parts ...recordPart) nodeRecord {
	head, complete := r.head()
	updates := maps.Clone(r.partial)
	for _, p := range parts {
		if complete && p.key().compare(head.key()) <= 0 {
			continue
		}
		old, ok := updates[p.index]
		if order := p.compare(old); ok && (order < 0 || order == 0 && old.body != nil) {
			continue
		}
		if updates == nil {
			updates = map[uint16]recordPart{}
		}
		updates[p.index] = p
	}
	return nodeRecord{r.base, updates}
}

// promote returns the record with the newest known publication as its base, if that is complete.
// Older publications are never promoted, because all nodes converge on the newest.
func (r nodeRecord) promote() nodeRecord {
	head, ok := newestPart(maps.Values(r.partial))
	if !ok || len(r.partial)+len(r.base) < int(head.count) {
		return r
	}
	base := make([]recordPart, head.count)
	size := 0
	for i := range base {
		p, ok := r.partial[uint16(i)]
		if !ok && i < len(r.base) {
			p, ok = r.base[i], true
		}
		if size += len(p.body); !ok || p.body == nil || p.version.registration != head.version.registration || size > maxRecord+maxBody {
			return r
		}
		base[i] = p
	}
	if vectorOf(base) != head.vector {
		return r
	}
	return nodeRecord{base: base}
}

// partialSize returns the total size of the parts of incomplete publications.
func (r nodeRecord) partialSize() int {
	sum := 0
	for _, p := range r.partial {
		sum += len(p.body)
	}
	return sum
}

// bodies returns the published parts, without the certificate.
func (r nodeRecord) bodies() [][]byte {
	if len(r.base) < 2 {
		return nil
	}
	all := make([][]byte, 0, len(r.base)-1)
	for _, p := range r.base[1:] {
		all = append(all, p.body)
	}
	return all
}

// partsSince returns, in index order, the parts of the complete record that a node at version have
// lacks.
func (r nodeRecord) partsSince(have version) []recordPart {
	head, ok := r.head()
	if !ok {
		return nil
	}
	all := make([]recordPart, 0, len(r.base))
	for _, p := range r.base {
		if have.registration != head.version.registration || p.version.edition > have.edition {
			all = append(all, p)
		}
	}
	return all
}

// publication is the content that a node publishes: its certificate and its parts.
type publication struct {
	certificate []byte
	bodies      [][]byte
	left        bool
}

// nextParts returns the parts of the record that follows old, or nil if nothing changed. Changed
// parts have no signature yet. All parts change on leaving, and with a new certificate, because
// each is signed for one certificate.
func (p publication) nextParts(old []recordPart, template recordPart) []recordPart {
	bodies := append([][]byte{p.certificate}, p.bodies...)
	all := make([]recordPart, 0, len(bodies))
	changed := len(bodies) != len(old)
	renewed := len(old) == 0 || !bytes.Equal(old[0].body, p.certificate) || old[0].left != p.left
	for i, body := range bodies {
		if !renewed && i < len(old) && bytes.Equal(old[i].body, body) {
			all = append(all, old[i])
			continue
		}
		changed = true
		all = append(all, template.withBody(i, body))
	}
	if !changed {
		return nil
	}
	if !slices.ContainsFunc(all, func(p recordPart) bool { return p.version == template.version }) {
		all[0] = template.withBody(0, p.certificate) // parts were only removed, so one part must carry the new count
	}
	vector, certID := vectorOf(all), fingerprint(p.certificate)
	for i := range all {
		if all[i].version == template.version {
			all[i].count, all[i].vector, all[i].certificate, all[i].left = uint16(len(all)), vector, certID, p.left
		}
	}
	return all
}

// withBody returns an unsigned copy of the template part with the given index and body.
func (p recordPart) withBody(index int, body []byte) recordPart {
	p.index, p.body, p.hash, p.signature = uint16(index), append([]byte{}, body...), sha256.Sum256(body), nil
	return p
}
