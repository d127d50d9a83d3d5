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
	switch header, err := new(dnsmessage.Parser).Start(response[:n]); {
	case err != nil || header.ID != query.ID || !header.Response:
		return errors.New("invalid response")
	case header.RCode == dnsmessage.RCodeServerFailure:
		return errors.New("SERVFAIL")
	case header.RCode == dnsmessage.RCodeRefused:
		return errors.New("REFUSED")
	case header.RCode != dnsmessage.RCodeSuccess && header.RCode != dnsmessage.RCodeNameError:
		return fmt.Errorf("response code %d", header.RCode)
	}
	return nil
}
