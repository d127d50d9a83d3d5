package cluster

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
)

func TestAttachmentsAreValidated(t *testing.T) {
	attach := func(mode string, all ...NetworkAttachment) TaskGroup {
		return TaskGroup{Networks: []Network{{Mode: mode, Attachments: all}}}
	}
	named := func(name string, aliases ...string) NetworkAttachment {
		return NetworkAttachment{Name: name, Aliases: aliases}
	}
	for name, c := range map[string]struct {
		group TaskGroup
		want  string // "": valid
	}{
		"valid":             {attach("bridge", named("Shop_default.1", "db", "DB", "shop_db-1.example.com"), named("other")), ""},
		"host mode":         {attach("", named("shop")), `set mode = "bridge"`},
		"mode none":         {attach("none", named("shop")), `set mode = "bridge"`},
		"no name":           {attach("bridge", named("")), "network name"},
		"slash in the name": {attach("bridge", named("a/b")), "network name"},
		"twice":             {attach("bridge", named("shop"), named("SHOP")), "twice"},
		"empty label":       {attach("bridge", named("shop", "db..x")), "not a valid host name"},
		"long label":        {attach("bridge", named("shop", strings.Repeat("a", 64))), "not a valid host name"},
		"reference":         {attach("bridge", named("shop", "db-${NOMAD_ALLOC_INDEX}")), "not a valid host name"},
		"too many aliases":  {attach("bridge", named("shop", strings.Fields(strings.Repeat("a ", maxAliases+1))...)), "the limit is 256"},
		"second block":      {TaskGroup{Networks: []Network{{Mode: "bridge"}, {Attachments: []NetworkAttachment{named("shop")}}}}, "first network block"},
	} {
		v := &validator{}
		v.attachments("", &c.group)
		if c.want == "" && len(v.problems) > 0 || c.want != "" && (len(v.problems) != 1 || !strings.Contains(v.problems[0].Text, c.want)) {
			t.Errorf("%s: problems are %v, want %q", name, v.problems, c.want)
		}
	}
}

func TestJobDeclaresItsAliasesUntilItStops(t *testing.T) {
	j := &Job{Namespace: "team", Type: JobTypeService, TaskGroups: []TaskGroup{{Networks: []Network{{Mode: NetworkBridge,
		Attachments: []NetworkAttachment{{Name: "Shop", Aliases: []string{"db", "DB"}}}}}}}}
	if got, want := j.DeclaredAliases(), []NetworkAlias{{NetworkName{"team", "shop"}, "db"}}; !reflect.DeepEqual(got, want) {
		t.Errorf("aliases are %v, want %v", got, want)
	}
	if j.Stop = true; j.DeclaredAliases() != nil {
		t.Error("a stopped job declares aliases")
	}
}

func TestLargestMembershipFitsInGossipParts(t *testing.T) {
	addresses := []netip.Addr{netip.MustParseAddr("10.200.100.200"), netip.MustParseAddr("fd12:3456:789a:bcde::ffff")}
	large := NetworkEndpoint{Alloc: ID{1}, Namespace: strings.Repeat("n", 128), Network: strings.Repeat("w", maxNetworkName),
		Hostname: strings.Repeat("h", 64), Addresses: addresses, Readiness: NetworkReady}
	for i := range maxAliases {
		large.Aliases = append(large.Aliases, fmt.Sprintf("%03d%s", i, strings.Repeat("a", i%251)))
	}
	record := Record{Node: ID{9}, NetworkEndpoints: []NetworkEndpoint{large, {Alloc: ID{2}, Namespace: DefaultNamespace, Network: "shop", Addresses: addresses}}}
	parts := new(RecordParts).Update(record)
	for i, part := range parts {
		if len(part) > MaxRecordPart {
			t.Errorf("part %d has %d bytes, want at most %d", i, len(part), MaxRecordPart)
		}
	}
	if got, err := DecodeRecord(record.Node, parts); err != nil || !reflect.DeepEqual(got, record) {
		t.Errorf("the decoded record differs (%v): %v", err, got.NetworkEndpoints)
	}
}
