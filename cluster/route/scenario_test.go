package route

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/storytest"
)

// TestScenarios runs the scenarios in testdata. Each starts with ##, and has these lines:
//
//	entries pg:5432                the ingress's entry points
//	domains example.org            the domains for services without a host
//	service web of shop            a service, oldest first, optionally with "in NAMESPACE";
//	                               its tags follow, indented
//	 instance 10.0.0.1:20000 8080  an endpoint of it, with its inner port
//	 unavailable                   it is only declared
//	 unplaced                      its job has no allocation
//	table                          print the table
//	GET a.example/x                print the matching router; also "tcp pg NAME" and "udp dns"
//
// Lines that start with > are the expected output of the line before.
func TestScenarios(t *testing.T) {
	storytest.Play(t, "testdata", func(t *testing.T, text string) string {
		var out strings.Builder
		s := &scenario{}
		for _, line := range strings.SplitAfter(text, "\n") {
			if strings.HasPrefix(line, ">") {
				continue
			}
			out.WriteString(line)
			if strings.HasPrefix(line, "##") {
				s = &scenario{}
				continue
			}
			s.play(t, strings.TrimSuffix(line, "\n"), &out)
		}
		return out.String()
	})
}

type scenario struct {
	entries, domains []string
	offers           []TaggedService
}

func (s *scenario) play(t *testing.T, line string, out *strings.Builder) {
	fields := strings.Fields(line)
	if len(fields) == 0 || strings.HasPrefix(line, "#") {
		return
	}
	var last *TaggedService
	if len(s.offers) > 0 {
		last = &s.offers[len(s.offers)-1]
	}
	switch {
	case fields[0] == "instance":
		e := Endpoint{Address: netip.MustParseAddrPort(fields[1]), ID: fmt.Sprintf("i%d", len(last.Endpoints))}
		if len(fields) > 2 {
			fmt.Sscan(fields[2], &e.Inner)
		}
		last.Endpoints = append(last.Endpoints, e)
	case fields[0] == "unavailable", fields[0] == "unplaced":
		last.Unavailable, last.Age = fields[0] == "unavailable", NoBackendAge
	case line[0] == ' ':
		last.Tags = append(last.Tags, line[1:])
	case fields[0] == "entries":
		s.entries = fields[1:]
	case fields[0] == "domains":
		s.domains = fields[1:]
	case fields[0] == "service":
		o := TaggedService{Origin: Origin{cluster.DefaultNamespace, fields[3], fields[1], uint64(len(s.offers) + 1)}, Group: "g", Domains: s.domains}
		if len(fields) > 5 {
			o.Namespace = fields[5]
		}
		if i := slices.IndexFunc(s.offers, func(other TaggedService) bool { return other.Job == o.Job && other.Namespace == o.Namespace }); i >= 0 {
			o.Age = s.offers[i].Age
		}
		s.offers = append(s.offers, o)
	default:
		table, problems := s.table()
		if fields[0] == "table" {
			writeTable(out, table, problems)
			return
		}
		m, fault := Compile(table)
		if len(fault) > 0 {
			t.Errorf("invalid table: %v", fault)
		}
		var found *Router
		switch fields[0] {
		case "tcp":
			found = m.TCP(fields[1], strings.Join(fields[2:], ""), netip.MustParseAddr("203.0.113.9"))
		case "udp":
			found = m.UDP(fields[1])
		default:
			r, from := parseRequest(t, line)
			entry := EntryHTTPS
			if r.Method == "HTTP" { // this method selects the entry point
				r.Method, entry = "GET", EntryHTTP
			}
			found = m.HTTP(entry, r, from)
		}
		if found == nil {
			fmt.Fprintln(out, "> nobody")
			return
		}
		fmt.Fprintln(out, ">", found.Name)
	}
}

func (s *scenario) table() (Table, []Problem) {
	var parts []ServiceRoutes
	var problems []Problem
	for _, o := range s.offers {
		part, fault := ParseTags(o)
		parts, problems = append(parts, part), append(problems, fault...)
	}
	table, fault := BuildTable(parts, s.entries)
	return table, append(problems, fault...)
}

func writeTable(out *strings.Builder, table Table, problems []Problem) {
	for _, r := range table.Routers {
		fmt.Fprintf(out, "> %s %s %s", r.Protocol, r.Name, r.Rule)
		if r.Priority != len(r.Rule) {
			fmt.Fprintf(out, " priority %d", r.Priority)
		}
		if len(r.Entries) > 0 {
			fmt.Fprintf(out, " at %s", strings.Join(r.Entries, ", "))
		}
		if r.TLS != nil {
			fmt.Fprintf(out, " TLS%s", compactJSON(*r.TLS))
		}
		for _, m := range r.Middlewares {
			fmt.Fprintf(out, " | %s", m)
		}
		fmt.Fprintf(out, " -> %s\n", r.Service)
	}
	for _, name := range slices.Sorted(maps.Keys(table.Middlewares)) {
		fmt.Fprintf(out, "> %s: %s\n", name, compactJSON(table.Middlewares[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(table.Services)) {
		service := table.Services[name]
		fmt.Fprintf(out, "> %s:", name)
		for _, e := range service.Endpoints {
			fmt.Fprintf(out, " %s", e.Address)
			if e.Weight != 0 {
				fmt.Fprintf(out, " weight %d", e.Weight)
			}
		}
		service.Endpoints, service.Origin, service.Group, service.Wakes = nil, Origin{}, "", nil
		fmt.Fprintf(out, " %s\n", compactJSON(service))
	}
	for _, p := range problems {
		sign := "-"
		if p.Severe {
			sign = "!"
		}
		fmt.Fprintf(out, "> %s %s\n", sign, p)
	}
}

// compactJSON returns the value's JSON without empty fields.
func compactJSON(value any) string {
	text, _ := json.Marshal(value)
	var fields map[string]any
	json.Unmarshal(text, &fields)
	var trim func(any) any
	trim = func(value any) any {
		if inner, ok := value.(map[string]any); ok {
			for name, one := range inner {
				if one = trim(one); one == nil || one == "" || one == 0.0 || one == false {
					delete(inner, name)
				} else {
					inner[name] = one
				}
			}
		}
		return value
	}
	text, _ = json.Marshal(trim(fields))
	return strings.NewReplacer(`\u003c`, "<", `\u003e`, ">", `\u0026`, "&").Replace(string(text))
}
