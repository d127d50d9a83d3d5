package fleet

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// DNSPort is every agent's DNS port.
const DNSPort = 8600

// Answer is a DNS response.
type Answer struct {
	Code    string   // NOERROR, NXDOMAIN, …
	Records []string // data of the answer records, sorted; "port target" for SRV
	Glue    []string // "name address" of the additional records, sorted
}

// String returns the response code, followed by one record per line.
func (a Answer) String() string {
	return strings.Join(append([]string{a.Code}, append(a.Records, a.Glue...)...), "\n") + "\n"
}

// Query queries this host's agent from the host itself. kind is a record type such as A or SRV, and
// network is udp or tcp.
func (n *Node) Query(ctx context.Context, network, name, kind string) (Answer, error) {
	return n.QueryAt(ctx, netip.AddrPortFrom(n.Address(), DNSPort), question{network, name, kind})
}

// question is a DNS query and its transport.
type question struct{ network, name, kind string }

// QueryAt queries any DNS server from this host.
func (n *Node) QueryAt(ctx context.Context, server netip.AddrPort, q question) (Answer, error) {
	kind, known := dns.StringToType[strings.ToUpper(q.kind)]
	if !known {
		return Answer{}, fmt.Errorf("query %s: unknown type %s", q.name, q.kind)
	}
	conn, err := n.DialContext(ctx, q.network, server.String())
	if err != nil {
		return Answer{}, err
	}
	defer conn.Close()
	message := new(dns.Msg).SetQuestion(dns.Fqdn(q.name), kind)
	message.SetEdns0(1232, false)
	reply, _, err := new(dns.Client).ExchangeWithConnContext(ctx, message, &dns.Conn{Conn: conn, UDPSize: 1232})
	if err != nil {
		return Answer{}, fmt.Errorf("query %s for %s: %w", n.Name, q.name, err)
	}
	return answerOf(reply), nil
}

func answerOf(reply *dns.Msg) Answer {
	a := Answer{Code: dns.RcodeToString[reply.Rcode]}
	for _, record := range reply.Answer {
		a.Records = append(a.Records, recordData(record))
	}
	for _, record := range reply.Extra {
		if record.Header().Rrtype != dns.TypeOPT {
			a.Glue = append(a.Glue, record.Header().Name+" "+recordData(record))
		}
	}
	slices.Sort(a.Records)
	slices.Sort(a.Glue)
	return a
}

// recordData returns a record's text without its header.
func recordData(record dns.RR) string {
	if srv, ok := record.(*dns.SRV); ok {
		return fmt.Sprintf("%d %s", srv.Port, srv.Target)
	}
	return strings.TrimPrefix(record.String(), record.Header().String())
}

// Upstream runs an in-process DNS server on this host's port 53 until ctx is cancelled. It resolves
// name, which can be a wildcard, to address, and no other name.
func (n *Node) Upstream(ctx context.Context, name string, address netip.Addr) error {
	conn, err := n.ListenPacket(ctx, "udp", netip.AddrPortFrom(n.Address(), 53).String())
	if err != nil {
		return fmt.Errorf("serve DNS on %s: %w", n.Name, err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		reply := new(dns.Msg).SetReply(question)
		header := dns.RR_Header{Name: question.Question[0].Name, Rrtype: question.Question[0].Qtype, Class: dns.ClassINET, Ttl: 1}
		_, parent, _ := strings.Cut(header.Name, ".")
		switch {
		case header.Name != dns.Fqdn(name) && "*."+parent != dns.Fqdn(name):
			reply.Rcode = dns.RcodeNameError
		case header.Rrtype == dns.TypeA && address.Is4():
			reply.Answer = []dns.RR{&dns.A{Hdr: header, A: address.AsSlice()}}
		case header.Rrtype == dns.TypeAAAA && address.Is6():
			reply.Answer = []dns.RR{&dns.AAAA{Hdr: header, AAAA: address.AsSlice()}}
		}
		_ = w.WriteMsg(reply) // the client retries
	})}
	n.watched.Go(func() { _ = server.ActivateAndServe() }) // returns when the socket closes
	context.AfterFunc(ctx, func() { conn.Close() })
	return nil
}

// Resolve returns the IPv4 and IPv6 addresses of a name.
func (n *Node) Resolve(ctx context.Context, name string) ([]netip.Addr, error) {
	var all []netip.Addr
	for _, kind := range []string{"A", "AAAA"} {
		answer, err := n.Query(ctx, "udp", name, kind)
		if err != nil {
			return nil, err
		}
		for _, text := range answer.Records {
			if address, err := netip.ParseAddr(text); err == nil {
				all = append(all, address)
			}
		}
	}
	return all, nil
}
