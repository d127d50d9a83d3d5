// This file implements the packed form of a node's allocations, which is much cheaper than JSON.

package api

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// PackedAllocsType is the content type of a packed SelfAllocsResponse. A node requests it with
// ?packed=1, which servers up to 0.2.0 ignore.
//
// The body is a sequence of parts, each after its length as a big-endian uint32: a packedAllocs in
// JSON, the bytes of all IDs, and the JSON of each job that the first part refers to. A server can
// therefore encode a job once for all nodes.
const PackedAllocsType = "application/vnd.cluster.allocs.1"

// packedAllocs is a response without its IDs. New replaces Changed if no allocation has task states,
// whose API form differs from the stored one.
type packedAllocs struct {
	SelfAllocsResponse
	New []packedAlloc `json:",omitempty"`
}

// packedAlloc is an allocation with the number of its job in place of the job.
type packedAlloc struct {
	allocFields
	Job int
}

// allocFields has the default JSON encoding, so the Go names of the fields are part of the format. A
// test pins them.
type allocFields cluster.Allocation

// Pack returns the response in the form of PackedAllocsType, as pieces to send in order. encodeJob
// returns a job's JSON.
func (r SelfAllocsResponse) Pack(encodeJob func(*cluster.Job) ([]byte, error)) (pieces [][]byte, err error) {
	ids := make([]byte, 0, len(r.IDs)*len(cluster.ID{}))
	for _, id := range r.IDs {
		ids = append(ids, id[:]...)
	}
	parts, head, numbers := [][]byte{nil, ids}, packedAllocs{SelfAllocsResponse: r}, map[*cluster.Job]int{}
	head.IDs = nil
	if !slices.ContainsFunc(r.Changed, func(a *cluster.Allocation) bool { return len(a.TaskStates) > 0 }) {
		head.Changed, head.New = nil, make([]packedAlloc, len(r.Changed))
	}
	for i := range head.New {
		a := r.Changed[i]
		if _, known := numbers[a.Job]; !known {
			text, err := encodeJob(a.Job)
			if err != nil {
				return nil, err
			}
			numbers[a.Job], parts = len(numbers), append(parts, text)
		}
		head.New[i] = packedAlloc{allocFields(*a), numbers[a.Job]}
	}
	if parts[0], err = json.Marshal(head); err != nil {
		return nil, err
	}
	for _, part := range parts {
		pieces = append(pieces, binary.BigEndian.AppendUint32(nil, uint32(len(part))), part)
	}
	return pieces, nil
}

var errCorruptAllocs = errors.New("the packed allocations are corrupt")

// unpackAllocs is the inverse of Pack. It calls decodeJob once per allocation.
func unpackAllocs(body []byte, decodeJob func([]byte) (*cluster.Job, error)) (*SelfAllocsResponse, error) {
	var parts [][]byte
	for len(body) > 0 {
		if len(body) < 4 || uint64(binary.BigEndian.Uint32(body)) > uint64(len(body)-4) {
			return nil, errCorruptAllocs
		}
		end := 4 + binary.BigEndian.Uint32(body)
		parts, body = append(parts, body[4:end]), body[end:]
	}
	const idSize = len(cluster.ID{})
	if len(parts) < 2 || len(parts[1])%idSize != 0 {
		return nil, errCorruptAllocs
	}
	var head packedAllocs
	if err := json.Unmarshal(parts[0], &head); err != nil {
		return nil, err
	}
	r, jobs := head.SelfAllocsResponse, parts[2:]
	r.IDs = make([]cluster.ID, 0, len(parts[1])/idSize)
	for id := range slices.Chunk(parts[1], idSize) {
		r.IDs = append(r.IDs, cluster.ID(id))
	}
	for i := range head.New {
		a, number := cluster.Allocation(head.New[i].allocFields), head.New[i].Job
		if number < 0 || number >= len(jobs) {
			return nil, errCorruptAllocs
		}
		var err error
		if a.Job, err = decodeJob(jobs[number]); err != nil {
			return nil, err
		}
		r.Changed = append(r.Changed, &a)
	}
	return &r, nil
}

func unmarshalJob(text []byte) (*cluster.Job, error) {
	job := new(cluster.Job)
	return job, json.Unmarshal(text, job)
}

// OwnAllocationsWith is like OwnAllocations, with a function that decodes the JSON of a job and may
// cache the result. It must not retain the text.
func (c *Client) OwnAllocationsWith(ctx context.Context, node cluster.ID, q Query, decodeJob func([]byte) (*cluster.Job, error)) (*SelfAllocsResponse, error) {
	path := SelfAllocs.URL(node.String())
	resp, err := c.send(ctx, http.MethodGet, path, q.with("packed", "1"), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body := bytes.NewBuffer(make([]byte, 0, min(max(resp.ContentLength, 0), MaxBody)+bytes.MinRead))
	out := new(SelfAllocsResponse)
	switch _, err = body.ReadFrom(resp.Body); {
	case err != nil:
	case resp.Header.Get("Content-Type") == PackedAllocsType:
		out, err = unpackAllocs(body.Bytes(), decodeJob)
	default:
		err = json.Unmarshal(body.Bytes(), out)
	}
	if err != nil {
		return nil, fmt.Errorf("read response to GET %s: %w", path, err)
	}
	return out, nil
}
