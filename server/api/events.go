// This file implements the event stream's types and client.

package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// EventsStream streams events: one line of JSON per state change that has events for the
// subscriber. Any server serves it. Each event is authorized by its topic.
var EventsStream = Route{Method: "GET", Path: "/v1/event/stream", Needs: NeedsNothing, Kind: Local}

func eventRoutes() []Route { return []Route{EventsStream} }

// The topics of events.
const (
	TopicJob         = "Job"
	TopicEvaluation  = "Evaluation"
	TopicAllocation  = "Allocation"
	TopicDeployment  = "Deployment"
	TopicNode        = "Node"
	TopicNodePool    = "NodePool"
	TopicService     = "Service"
	TopicNamespace   = "Namespace"
	TopicVolume      = "HostVolume"
	TopicVariable    = "Variable"
	TopicCertificate = "Certificate"
	TopicACLToken    = "ACLToken"
	TopicACLPolicy   = "ACLPolicy"
	TopicACLRole     = "ACLRole"
	TopicACLMethod   = "ACLAuthMethod"
	TopicBindingRule = "ACLBindingRule"
	// TopicStream events report that other events are missing, and are sent regardless of filters.
	// A subscriber that caches state should then reload it.
	TopicStream = "Stream"
)

// Topics lists the valid topics. The last three never have events, but Nomad clients request them.
var Topics = []string{TopicJob, TopicEvaluation, TopicAllocation, TopicDeployment, TopicNode, TopicNodePool, TopicService, TopicNamespace, TopicVolume,
	TopicVariable, TopicCertificate, TopicACLToken, TopicACLPolicy, TopicACLRole, TopicACLMethod, TopicBindingRule, "CSIVolume", "CSIPlugin", "Operator"}

// Events are the events of one state change. To resume after them, request Index+1.
type Events struct {
	Index  uint64
	Time   time.Time // when the change was made
	Events []Event
}

// Event is the state of one object after a change.
type Event struct {
	Topic      string
	Type       string
	Key        string // the ID or name of the object
	Namespace  string
	FilterKeys []string // other keys that filters match, such as the job ID or service name
	Index      uint64
	Payload    json.RawMessage // an object whose field with the topic's name holds the changed object
}

// The types of events of TopicCertificate.
const (
	CertificateIssued  = "CertificateIssued"
	CertificateRenewed = "CertificateRenewed"
	CertificateFailed  = "CertificateFailed" // the payload has the reason and the time of the next attempt
)

// Missed is the payload of an event of TopicStream.
type Missed struct {
	Until  uint64 // the index up to which events are missing
	Reason string
}

// EventsQuery selects events.
type EventsQuery struct {
	Topics    []string      // such as Job, Job:web or *; none: all
	Namespace string        // "" is the client's; cluster.AllNamespaces for all
	Index     uint64        // of the first events; 0 starts with some recent ones
	Since     time.Duration // alternatively, how far back to start
	End       bool          // end after the past events instead of following
	Forgotten bool          // include garbage collection events
	Last      int           // with End, only this many of the newest changes; 0 is all
}

// EventStream reads events. It is not safe for concurrent use.
type EventStream struct {
	body   io.ReadCloser
	reader *bufio.Reader
}

// EventStream opens the event stream. The caller closes it; canceling ctx also ends it.
func (c *Client) EventStream(ctx context.Context, q EventsQuery) (*EventStream, error) {
	params := url.Values{"topic": q.Topics}
	if q.Since > 0 {
		params.Set("since", q.Since.String())
	}
	if q.End {
		params.Set("follow", strconv.FormatBool(false))
	}
	if q.Last > 0 {
		params.Set("last", strconv.Itoa(q.Last))
	}
	if q.Forgotten {
		params.Set("forgotten", strconv.FormatBool(true))
	}
	body, err := c.Stream(ctx, EventsStream.Path, Query{Namespace: q.Namespace, Index: q.Index, Params: params})
	if err != nil {
		return nil, err
	}
	return NewEventStream(body), nil
}

// NewEventStream reads events from body, which Close closes.
func NewEventStream(body io.ReadCloser) *EventStream {
	return &EventStream{body: body, reader: bufio.NewReaderSize(body, 64<<10)}
}

// Next waits for events. At the end it returns io.EOF, or the server's reason for closing the
// stream. CodeUnavailable means that the connection broke, and the stream can be resumed on another
// server.
func (s *EventStream) Next() (*Events, error) {
	for {
		line, err := s.reader.ReadBytes('\n')
		line = bytes.TrimSpace(line)
		switch {
		case errors.Is(err, io.EOF) && len(line) == 0:
			return nil, io.EOF
		case err != nil && !errors.Is(err, io.EOF) || err != nil && line[0] == '{':
			return nil, cluster.Errorf(cluster.CodeUnavailable, "read events: the stream was interrupted: %w", err)
		case len(line) == 0, string(line) == "{}":
			continue
		case line[0] != '{':
			return nil, cluster.Errorf(cluster.CodeRejected, "read events: %s", line)
		}
		events := new(Events)
		if err := json.Unmarshal(line, events); err != nil {
			return nil, cluster.Errorf(cluster.CodeInternal, "read events: %w", err)
		}
		return events, nil
	}
}

// Close ends the stream.
func (s *EventStream) Close() error { return s.body.Close() }
