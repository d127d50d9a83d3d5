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

// newResolver asks the DNS server at the address, or with "" the machine's.
func newResolver(server string) *net.Resolver {
	if server == "" {
		return net.DefaultResolver
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, server)
	}}
}

// lookupEndpoints are where a service is: the addresses and ports behind the SRV records of its name, in the order of the answer.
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

// printEndpoints prints them in order, so that answers can be compared.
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

// dialService connects to the first place of a service that answers.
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
