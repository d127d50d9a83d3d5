// This file gossips the labels and alias blocks of a member of a named network. They have record parts of
// their own, which older releases ignore, and which do not change with the member's readiness.

package cluster

import (
	"maps"
	"slices"
)

// networkDetails holds all or some of the labels and alias blocks of a [NetworkEndpoint].
type networkDetails struct {
	Network string            `json:"n"`
	Labels  map[string]string `json:"l,omitempty"`
	Blocks  []PublishedAlias  `json:"b,omitempty"`
}

// encodeNetworkDetails adds the parts for the endpoint's details to pieces, with negative numbers.
func encodeNetworkDetails(pieces map[pieceKey][]byte, e *NetworkEndpoint) {
	if len(e.Labels)+len(e.Blocks) == 0 {
		return
	}
	encode := func(d networkDetails) []byte {
		d.Network = e.Network
		return encodePart(recordPart{Alloc: e.Alloc, Namespace: e.Namespace, Details: &d})
	}
	key, whole := pieceKey{alloc: e.Alloc, namespace: e.Namespace, network: e.Network, piece: -1}, networkDetails{Labels: e.Labels, Blocks: e.Blocks}
	if pieces[key] = encode(whole); len(pieces[key]) <= MaxRecordPart {
		return
	}
	var part networkDetails
	empty := len(encode(part))
	size := empty
	for _, item := range whole.split() {
		more := len(encode(item)) - empty // merging never needs more
		if size > empty && size+more > MaxRecordPart {
			pieces[key] = encode(part)
			key.piece, part, size = key.piece-1, networkDetails{}, empty
		}
		part.merge(item)
		size += more
	}
	pieces[key] = encode(part)
}

// split returns the smallest details that merge to d.
func (d *networkDetails) split() (items []networkDetails) {
	for _, key := range sortedNames(d.Labels) {
		items = append(items, networkDetails{Labels: map[string]string{key: d.Labels[key]}})
	}
	for _, block := range d.Blocks {
		add := func(ports ...PublishedPort) {
			piece := block
			piece.Ports = ports
			items = append(items, networkDetails{Blocks: []PublishedAlias{piece}})
		}
		if len(block.Ports) == 0 {
			add()
		}
		for _, port := range block.Ports {
			if len(port.From) == 0 {
				add(port)
			}
			for i := range port.From {
				piece := port
				piece.From = slices.Clone(port.From[i : i+1])
				add(piece)
			}
		}
	}
	return items
}

// merge adds other details, whose slices it takes over.
func (d *networkDetails) merge(other networkDetails) {
	if d.Labels == nil && len(other.Labels) > 0 {
		d.Labels = map[string]string{}
	}
	maps.Copy(d.Labels, other.Labels)
	for _, block := range other.Blocks {
		i := slices.IndexFunc(d.Blocks, func(b PublishedAlias) bool { return b.Name == block.Name })
		if i < 0 {
			d.Blocks = append(d.Blocks, block)
			continue
		}
		known := &d.Blocks[i]
		for _, port := range block.Ports {
			if k := slices.IndexFunc(known.Ports, func(p PublishedPort) bool { return p.TransportPort == port.TransportPort }); k >= 0 {
				known.Ports[k].From = append(known.Ports[k].From, port.From...)
				known.Ports[k].Restricted = known.Ports[k].Restricted || port.Restricted
			} else {
				known.Ports = append(known.Ports, port)
			}
		}
	}
}

// addNetworkDetails adds decoded parts to the sorted endpoints. Details of an endpoint that has not
// arrived yet are dropped.
func addNetworkDetails(endpoints []NetworkEndpoint, parts []recordPart) {
	for _, part := range parts {
		wanted := NetworkEndpoint{Alloc: part.Alloc, Namespace: part.Namespace, Network: part.Details.Network}
		if at, found := slices.BinarySearchFunc(endpoints, wanted, compareNetworkEndpoints); found {
			e := &endpoints[at]
			known := networkDetails{Labels: e.Labels, Blocks: e.Blocks}
			known.merge(*part.Details)
			e.Labels, e.Blocks = known.Labels, known.Blocks
		}
	}
	for i := range endpoints {
		sortPublishedAliases(endpoints[i].Blocks)
	}
}
