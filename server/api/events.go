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

// EventsStream tells what happens, as it happens: a line of JSON for each change of the state that has something for the reader. Any server answers. Rights are looked at
// for each event, by its topic.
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
	// TopicStream is about the stream itself: an event of it, which nobody has to ask for, says that others are missing. Who keeps a picture
	// of the state reads it anew then.
	TopicStream = "Stream"
)

// Topics are those that can be asked for. The last three never have events here; existing clients ask for them.
var Topics = []string{TopicJob, TopicEvaluation, TopicAllocation, TopicDeployment, TopicNode, TopicNodePool, TopicService, TopicNamespace, TopicVolume,
	TopicVariable, TopicCertificate, TopicACLToken, TopicACLPolicy, TopicACLRole, TopicACLMethod, TopicBindingRule, "CSIVolume", "CSIPlugin", "Operator"}

// Events are what one change of the state has for a reader. Index is where to go on after them: ask for Index+1.
type Events struct {
	Index  uint64
	Time   time.Time // when the change was made
	Events []Event
}

// Event is one object as a change left it.
type Event struct {
	Topic      string
	Type       string
	Key        string // the ID or name of the object
	Namespace  string
	FilterKeys []string // other keys by which it is asked for: its job's ID, its service's name
	Index      uint64
	Payload    json.RawMessage // an object with one field, which has the topic's name, and the object in it
}

// The types of events of TopicCertificate.
const (
	CertificateIssued  = "CertificateIssued"
	CertificateRenewed = "CertificateRenewed"
	CertificateFailed  = "CertificateFailed" // no authority has given one this time: the payload says why, and when the next try is
)

// Missed is the payload of an event of TopicStream.
type Missed struct {
	Until  uint64 // the index up to which events are missing
	Reason string
}

// EventsQuery says which events are wanted.
type EventsQuery struct {
	Topics    []string      // such as Job, Job:web or *; none: all
	Namespace string        // "" is the client's; cluster.AllNamespaces for all
	Index     uint64        // of the first events; 0: some of the newest, and what comes
	Since     time.Duration // instead: from how long ago on
	End       bool          // end after what has happened, without waiting for more
	Forgotten bool          // also say when what has ended long ago is forgotten
}

// EventStream reads events. It is for one goroutine.
type EventStream struct {
	body   io.ReadCloser
	reader *bufio.Reader
}

// EventStream begins to read events. The caller closes the stream; cancelling ctx ends it too.
func (c *Client) EventStream(ctx context.Context, q EventsQuery) (*EventStream, error) {
	params := url.Values{"topic": q.Topics}
	if q.Since > 0 {
		params.Set("since", q.Since.String())
	}
	if q.End {
		params.Set("follow", strconv.FormatBool(false))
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

// Next waits for events. At the end it returns io.EOF, or what the server says of why it ended the stream. CodeUnavailable: the way to the server
// broke, and another can go on.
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
