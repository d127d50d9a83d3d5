package web

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// TestIngressesShareCertificates checks that only ingresses may write records and read keys.
func TestIngressesShareCertificates(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: otherID, Name: "out"}})
	in, out := w.asNode(nodeID), w.asNode(otherID)
	fact := func(until int64) json.RawMessage {
		text, err := json.Marshal(cluster.CertificateFact{Status: []cluster.CertificateStatus{{Names: []string{"a.example.org"}, Source: "ordered", Ends: time.Unix(until, 0).UTC()}}})
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	record := cluster.CertificateRecord{Key: "name/a.example.org", Text: fact(100), Secret: []byte("the private key")}
	index, err := in.ShareCertificate(t.Context(), nodeID, record)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := in.ShareCertificate(t.Context(), nodeID, record); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("second create of the same record: %v, want a conflict", err)
	}
	got, err := in.SharedCertificates(t.Context(), nodeID, api.Query{})
	if err != nil || len(got.Records) != 1 || got.Records[0].Index != index || string(got.Records[0].Secret) != "the private key" || !bytes.Equal(got.Records[0].Text, record.Text) {
		t.Fatalf("got %+v, %v; want the stored record with its key", got, err)
	}
	if _, err := out.SharedCertificates(t.Context(), otherID, api.Query{}); cluster.CodeOf(err) != cluster.CodeForbidden || !strings.Contains(err.Error(), "ingress") {
		t.Errorf("read by a non-ingress node: %v, want CodeForbidden", err)
	}
	if _, err := out.ShareCertificate(t.Context(), otherID, cluster.CertificateRecord{Key: "x", Text: fact(1)}); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("write by a non-ingress node: %v, want CodeForbidden", err)
	}
	for key, value := range w.Snapshot().Metas("") {
		if bytes.Contains(value, []byte("private key")) {
			t.Errorf("state key %q contains the private key", key)
		}
	}

	changed := make(chan *api.SelfCertificatesResponse, 1)
	go func() {
		next, err := in.SharedCertificates(t.Context(), nodeID, api.Query{Index: got.Index, Wait: time.Minute})
		if err != nil {
			t.Error(err)
		}
		changed <- next
	}()
	second := cluster.CertificateRecord{Key: "name/b.example.org", Text: fact(200)}
	if _, err := in.ShareCertificate(t.Context(), nodeID, second); err != nil {
		t.Fatal(err)
	}
	if next := <-changed; next == nil || len(next.Records) != 2 || next.Records[0].Text != nil || next.Records[0].Secret != nil || next.Records[1].Text == nil {
		t.Errorf("after a change of the second: %+v, want content only for the second record", next)
	}

	all, _, err := w.client.Certificates(t.Context(), api.Query{})
	if err != nil || len(all) != 2 || all[0].Ends.Unix() != 100 {
		t.Errorf("Certificates = %+v, %v; want 2, the first expiring at 100", all, err)
	}
	if _, err := w.client.RenewCertificate(t.Context(), "A.example.org."); err != nil {
		t.Error(err)
	}
	if got, err = in.SharedCertificates(t.Context(), nodeID, api.Query{}); err != nil || !strings.Contains(string(got.Records[0].Text), `"Asked":true`) || string(got.Records[0].Secret) != "the private key" {
		t.Errorf("after a renewal request: %+v, %v; want the request recorded", got, err)
	}
	if _, err := w.client.RenewCertificate(t.Context(), "c.example.org"); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Error(err)
	}
	record = got.Records[0]
	record.Text, record.Secret = nil, nil
	if _, err := in.ShareCertificate(t.Context(), nodeID, record); err != nil {
		t.Fatal(err)
	}
	if all, _, err := w.client.Certificates(t.Context(), api.Query{}); err != nil || len(all) != 1 {
		t.Errorf("Certificates after a deletion = %+v, %v; want 1", all, err)
	}
}

func TestInvalidCertificateRecordsAreRejected(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	in := w.asNode(nodeID)
	for _, test := range []struct {
		record cluster.CertificateRecord
		want   cluster.Code
	}{
		{cluster.CertificateRecord{Text: json.RawMessage(`{}`)}, cluster.CodeInvalid},
		{cluster.CertificateRecord{Key: "a b", Text: json.RawMessage(`{}`)}, cluster.CodeInvalid},
		{cluster.CertificateRecord{Key: strings.Repeat("a", 301), Text: json.RawMessage(`{}`)}, cluster.CodeInvalid},
		{cluster.CertificateRecord{Key: "a", Text: json.RawMessage(`{}`), Secret: make([]byte, 40<<10)}, cluster.CodeTooLarge},
	} {
		if _, err := in.ShareCertificate(t.Context(), nodeID, test.record); cluster.CodeOf(err) != test.want {
			t.Errorf("%.40q: %v, want %s", test.record.Key, err, test.want)
		}
	}
	if _, err := w.client.CertificateAuthority(t.Context(), api.Query{}); cluster.CodeOf(err) != cluster.CodeNotFound || !strings.Contains(err.Error(), "ingress") {
		t.Errorf("missing CA: %v, want CodeNotFound with a hint at ingress", err)
	}
	if _, err := in.ShareCertificate(t.Context(), nodeID, cluster.CertificateRecord{Key: cluster.CertificateAuthorityKey, Text: json.RawMessage(`{"Authority": "pem", "Domains": ["cluster.internal"]}`)}); err != nil {
		t.Fatal(err)
	}
	if authority, err := w.client.CertificateAuthority(t.Context(), api.Query{}); err != nil || authority.Certificate != "pem" {
		t.Errorf("got %+v, %v; want the certificate \"pem\"", authority, err)
	}
}

// TestCertificateEvents checks that only issuing, renewal and failure produce events.
func TestCertificateEvents(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	in, index := w.asNode(nodeID), uint64(0)
	for _, fact := range []cluster.CertificateFact{
		{Claim: "one"},
		{Status: []cluster.CertificateStatus{{Trouble: "nobody knows the name", Next: time.Unix(50, 0).UTC()}}},
		{Status: []cluster.CertificateStatus{{Trouble: "nobody knows the name", Next: time.Unix(50, 0).UTC()}}, Claim: "one"},
		{Status: []cluster.CertificateStatus{{Ends: time.Unix(100, 0).UTC()}}},
		{Status: []cluster.CertificateStatus{{Ends: time.Unix(100, 0).UTC()}}, Asked: true},
		{Status: []cluster.CertificateStatus{{Ends: time.Unix(200, 0).UTC()}}},
	} {
		text, err := json.Marshal(fact)
		if err != nil {
			t.Fatal(err)
		}
		if index, err = in.ShareCertificate(t.Context(), nodeID, cluster.CertificateRecord{Key: "name/a.example.org", Index: index, Text: text, Secret: []byte("key")}); err != nil {
			t.Fatal(err)
		}
	}
	got := w.eventLines(api.EventsQuery{Topics: []string{"Certificate:a.example.org"}})
	var kinds []string
	for line := range strings.Lines(got) {
		kinds = append(kinds, strings.Fields(line)[2])
	}
	if strings.Join(kinds, " ") != "CertificateFailed CertificateIssued CertificateRenewed" {
		t.Errorf("events:\n%s\nwant failed, issued, renewed", got)
	}
}

func TestIdenticalCertificateStatusesAreMerged(t *testing.T) {
	w := newTestAPI(t)
	for id, trouble := range map[cluster.ID]string{nodeID: "no acme block", otherID: "not among the domains"} {
		w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: id, Name: id.String(), Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
		text, _ := json.Marshal(cluster.CertificateFact{Status: []cluster.CertificateStatus{
			{Names: []string{"alike.lan"}, Trouble: "nobody signs it"},
			{Names: []string{"differs.lan"}, Trouble: trouble},
			{Names: []string{"file.lan"}, Source: "given", Node: id.String()},
		}})
		if _, err := w.asNode(id).ShareCertificate(t.Context(), id, cluster.CertificateRecord{Key: cluster.CertificateNodeKey + id.String(), Text: text}); err != nil {
			t.Fatal(err)
		}
	}
	all, _, err := w.client.Certificates(t.Context(), api.Query{})
	nodes := map[string][]string{}
	for _, s := range all {
		nodes[s.Names[0]] = append(nodes[s.Names[0]], s.Node)
	}
	both := slices.Sorted(slices.Values([]string{nodeID.String(), otherID.String()}))
	if err != nil || !slices.Equal(nodes["alike.lan"], []string{""}) || !slices.Equal(nodes["differs.lan"], both) || !slices.Equal(nodes["file.lan"], both) {
		t.Errorf("Certificates = %+v, %v; want only alike.lan merged", all, err)
	}
}
