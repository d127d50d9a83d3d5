// This file implements the search and the deletion of task logs across allocations and nodes.

package api

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/cluster/cluster/internal/text/logsearch"
)

// The routes that search and delete logs.
var (
	LogsSearch = Route{Method: "GET", Path: "/v1/logs", Needs: ReadLogs, Kind: Local}
	LogsPurge  = Route{Method: "DELETE", Path: "/v1/logs/{job}", Needs: SubmitJob, Kind: Write}
	// NodeLogsSearch is LogsSearch on one node. It leaves out the allocations that were created
	// before the Raft index ?min_index, which belong to an earlier namespace of the same name, and
	// those of the jobs that match a pattern in ?deny.
	NodeLogsSearch = Route{Method: "GET", Path: "/v1/client/logs", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeLogsJobs takes the same parameters, and returns the IDs of the project's jobs that have
	// logs on the node.
	NodeLogsJobs = Route{Method: "GET", Path: "/v1/client/logs/jobs", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeLogsPurge deletes the node's logs of ?job in ?namespace.
	NodeLogsPurge = Route{Method: "DELETE", Path: "/v1/client/logs", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func logRoutes() []Route {
	return []Route{LogsSearch, LogsPurge, NodeLogsSearch, NodeLogsJobs, NodeLogsPurge}
}

type (
	// LogSearch selects the lines of [Client.SearchLogs].
	LogSearch = logsearch.Query
	// LogLine is a line of a task's log, with its time and its source.
	LogLine = logsearch.Line
	// LogSource is the job, allocation, task, stream and node of a line.
	LogSource = logsearch.Source
	// LogGap is a part of the selected logs that a search cannot show.
	LogGap = logsearch.Gap
	// LogPosition is where a search stopped reading a log.
	LogPosition = logsearch.Position
)

// LogResults reads the results of a search. It is not safe for concurrent use.
type LogResults struct {
	body   io.Closer
	reader *logsearch.Reader
	tail   []LogLine // the unread lines of a search with a Tail, newest first
}

// SearchLogs searches the logs of running, stopped and garbage-collected allocations on all nodes.
// The caller closes the results. If the server cannot search, the error has the reason
// cluster.ErrorUnknownRoute.
func (c *Client) SearchLogs(ctx context.Context, search LogSearch, q Query) (*LogResults, error) {
	q.Params = search.Values()
	body, err := c.Stream(ctx, LogsSearch.Path, q)
	if err != nil {
		return nil, err
	}
	results := &LogResults{body: body, reader: logsearch.NewReader(body)}
	for search.Tail > 0 { // the server sends the newest first, so that it need not buffer them
		line, err := results.reader.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			body.Close()
			return nil, err
		}
		results.tail = append(results.tail, line)
	}
	return results, nil
}

// Next returns the next line, oldest first, or io.EOF after the last.
func (r *LogResults) Next() (LogLine, error) {
	if n := len(r.tail); n > 0 {
		line := r.tail[n-1]
		r.tail = r.tail[:n-1]
		return line, nil
	}
	return r.reader.Next()
}

// Gaps returns what is missing. It is complete once Next has returned io.EOF. After the first call of
// Next, it has the nodes that could not be asked.
func (r *LogResults) Gaps() []LogGap { return slices.Clone(r.reader.Gaps) }

// Positions returns what LogSearch.Positions requests. It is complete after the first call of Next.
func (r *LogResults) Positions() []LogPosition { return slices.Clone(r.reader.Positions) }

// Close ends the search.
func (r *LogResults) Close() error { return r.body.Close() }

// PurgeLogs deletes the logs of a job that no longer exists, and of its launches, on all nodes. It
// returns the nodes that may still have some.
func (c *Client) PurgeLogs(ctx context.Context, job string, q Query) (remaining []LogGap, err error) {
	_, err = c.Delete(ctx, LogsPurge.URL(job), q, &remaining)
	return remaining, err
}
