// This file implements query parameters, blocking query metadata and error codes.

package api

import (
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The headers of the API.
const (
	HeaderToken       = "X-Nomad-Token"
	HeaderIndex       = "X-Nomad-Index"
	HeaderLastContact = "X-Nomad-LastContact" // milliseconds
	HeaderKnownLeader = "X-Nomad-KnownLeader"
	HeaderNextToken   = "X-Nomad-NextToken"
	HeaderRequestID   = cluster.HeaderRequestID
)

// HeaderCheckNamespace, set to "true", makes every request in an unknown namespace fail with
// cluster.CodeRejected. Without it, reads find no objects there. [Client] sets it.
const HeaderCheckNamespace = "X-Cluster-Check-Namespace"

// MaxWait is the maximum and default wait time of a blocking query.
const MaxWait = 5 * time.Minute

// MaxBody limits a request body, and also a job, in bytes.
const MaxBody = 1 << 20

// Query holds the query parameters of a request. The zero value requests all objects with a
// consistent, non-blocking read.
type Query struct {
	Index     uint64        // if not 0, block until the result is newer than this
	Wait      time.Duration // the maximum blocking time; 0 means MaxWait
	Stale     bool          // any server may respond from its local state
	Prefix    string        // of the ID (or name)
	Filter    string        // an expression on the stored object
	PerPage   int           // 0 disables pagination
	NextToken string        // Meta.NextToken of the previous page
	Namespace string        // "" is the client's; cluster.AllNamespaces for lists
	Reverse   bool          // newest first
	Params    url.Values    // route-specific parameters

	requestID    string               // see HeaderRequestID
	registryAuth *RegistryCredentials // see HeaderRegistryAuth
}

// Meta describes the state from which a response was made.
type Meta struct {
	Index       uint64        // pass it as Query.Index to wait for the next change
	LastContact time.Duration // time since the responding server last heard from the leader
	KnownLeader bool
	NextToken   string // "" after the last page
}

// values encodes the query as URL parameters.
func (q Query) values() url.Values {
	v := url.Values{}
	maps.Copy(v, q.Params)
	set := func(key, value string) {
		if value != "" {
			v.Set(key, value)
		}
	}
	if q.Index > 0 {
		v.Set("index", strconv.FormatUint(q.Index, 10))
	}
	if q.Wait > 0 {
		v.Set("wait", q.Wait.String())
	}
	if q.Stale {
		v.Set("stale", "true")
	}
	if q.PerPage > 0 {
		v.Set("per_page", strconv.Itoa(q.PerPage))
	}
	if q.Reverse {
		v.Set("reverse", "true")
	}
	set("prefix", q.Prefix)
	set("filter", q.Filter)
	set("next_token", q.NextToken)
	set("namespace", q.Namespace)
	return v
}

// with returns a copy of the query with one more parameter, unless the value is empty.
func (q Query) with(key, value string) Query {
	if value == "" {
		return q
	}
	params := url.Values{}
	maps.Copy(params, q.Params)
	params.Set(key, value)
	q.Params = params
	return q
}

// readMeta parses response headers. Missing or malformed values stay zero.
func readMeta(h http.Header) Meta {
	var m Meta
	m.Index, _ = strconv.ParseUint(h.Get(HeaderIndex), 10, 64)
	if ms, err := strconv.ParseInt(h.Get(HeaderLastContact), 10, 64); err == nil {
		m.LastContact = time.Duration(ms) * time.Millisecond
	}
	m.KnownLeader = h.Get(HeaderKnownLeader) == "true"
	m.NextToken = h.Get(HeaderNextToken)
	return m
}

// Write sets the response headers for m.
func (m Meta) Write(h http.Header) {
	h.Set(HeaderIndex, strconv.FormatUint(m.Index, 10))
	h.Set(HeaderLastContact, strconv.FormatInt(m.LastContact.Milliseconds(), 10))
	h.Set(HeaderKnownLeader, strconv.FormatBool(m.KnownLeader))
	if m.NextToken != "" {
		h.Set(HeaderNextToken, m.NextToken)
	}
}

// codeOf returns the error code of a response.
func codeOf(status int, h http.Header) cluster.Code {
	switch code := cluster.Code(h.Get(cluster.HeaderError)); code {
	case cluster.CodeInvalid, cluster.CodeRejected, cluster.CodeNotFound, cluster.CodeForbidden, cluster.CodeConflict,
		cluster.CodeUnavailable, cluster.CodeTooLarge, cluster.CodeMethod:
		return code
	}
	switch status {
	case http.StatusBadRequest:
		return cluster.CodeInvalid
	case http.StatusUnauthorized, http.StatusForbidden:
		return cluster.CodeForbidden
	case http.StatusNotFound:
		return cluster.CodeNotFound
	case http.StatusMethodNotAllowed:
		return cluster.CodeMethod
	case http.StatusConflict:
		return cluster.CodeConflict
	case http.StatusRequestEntityTooLarge:
		return cluster.CodeTooLarge
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return cluster.CodeUnavailable
	}
	return cluster.CodeInternal
}

// withFlag returns the query with the parameter set to "true" if on is set, and unchanged otherwise.
func (q Query) withFlag(key string, on bool) Query {
	if !on {
		return q
	}
	return q.with(key, "true")
}
