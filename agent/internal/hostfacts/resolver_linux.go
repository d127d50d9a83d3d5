// This file queries the host's DNS resolvers.

package hostfacts

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/cluster/cluster/server/api"
)

// maxResolvers is the number of resolvers that the node's DNS server forwards to.
const maxResolvers = 4

func probeResolvers(ctx context.Context, addresses []string) []api.ResolverFacts {
	all := make([]api.ResolverFacts, min(len(addresses), maxResolvers))
	var queries sync.WaitGroup
	for i := range all {
		queries.Go(func() {
			err := retry(ctx, func(ctx context.Context) error { return queryRoot(ctx, addresses[i]) })
			all[i] = api.ResolverFacts{Address: addresses[i], Error: errorText(err)}
		})
	}
	queries.Wait()
	return all
}

// queryRoot asks for the root zone's name servers, which a resolver usually has in its cache, and
// which reveals nothing about the cluster.
func queryRoot(ctx context.Context, address string) error {
	query := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: uint16(rand.Uint32()), RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("."), Type: dnsmessage.TypeNS, Class: dnsmessage.ClassINET}},
	}
	packet, err := query.Pack()
	if err != nil {
		return err
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "udp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	if _, err := conn.Write(packet); err != nil {
		return err
	}
	response := make([]byte, 512)
	n, err := conn.Read(response)
	if err != nil {
		return err
	}
	return checkRootResponse(address, query.ID, response[:n])
}

// resolvedStub is the address of systemd-resolved. Without a DNS server to forward to, it returns an
// empty answer for the root zone instead of an error.
const resolvedStub = "127.0.0.53:53"

// checkRootResponse returns an error if the response shows that the resolver does not work. Other
// resolvers than [resolvedStub] may hide the root zone, so their empty answers are accepted.
func checkRootResponse(address string, id uint16, response []byte) error {
	var parser dnsmessage.Parser
	switch header, err := parser.Start(response); {
	case err != nil || header.ID != id || !header.Response:
		return errors.New("invalid response")
	case header.RCode == dnsmessage.RCodeServerFailure:
		return errors.New("SERVFAIL")
	case header.RCode == dnsmessage.RCodeRefused:
		return errors.New("REFUSED")
	case header.RCode != dnsmessage.RCodeSuccess && header.RCode != dnsmessage.RCodeNameError:
		return fmt.Errorf("response code %d", header.RCode)
	case address == resolvedStub && !header.Truncated && parser.SkipAllQuestions() == nil && errors.Is(parser.SkipAnswer(), dnsmessage.ErrSectionDone):
		return errors.New("systemd-resolved has no DNS server: see `resolvectl status`")
	}
	return nil
}
