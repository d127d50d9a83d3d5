// This file implements service discovery with DNS SRV records.

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"time"
)

// newResolver returns a resolver that uses the given DNS server, or the host's resolver if server
// is "".
func newResolver(server string) *net.Resolver {
	if server == "" {
		return net.DefaultResolver
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, server)
	}}
}

// lookupEndpoints returns the host:port addresses of a service from its SRV records, in response
// order.
func lookupEndpoints(ctx context.Context, r *net.Resolver, name string) ([]string, error) {
	_, records, err := r.LookupSRV(ctx, "", "", name)
	if err != nil {
		return nil, err
	}
	var all []string
	for _, record := range records {
		hosts, err := r.LookupHost(ctx, record.Target)
		if err != nil {
			return nil, err
		}
		for _, host := range hosts {
			all = append(all, net.JoinHostPort(host, strconv.Itoa(int(record.Port))))
		}
	}
	return all, nil
}

// printEndpoints prints a service's endpoints, sorted so that results can be compared.
func printEndpoints(out io.Writer, r *net.Resolver, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	all, err := lookupEndpoints(ctx, r, name)
	if err != nil {
		return err
	}
	slices.Sort(all)
	for _, endpoint := range all {
		fmt.Fprintln(out, endpoint)
	}
	return nil
}

// dialService returns a dial function that connects to the first reachable endpoint of a service.
func dialService(r *net.Resolver) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		name, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		all, err := lookupEndpoints(ctx, r, name)
		var first error
		for _, endpoint := range all {
			var d net.Dialer
			conn, err := d.DialContext(ctx, network, endpoint)
			if err == nil {
				return conn, nil
			}
			first = cmp.Or(first, err)
		}
		return nil, cmp.Or(err, first, fmt.Errorf("%s has no endpoints", name))
	}
}
