// This file decodes the forms that predate typed fields: sentences and parameters from agents up to
// 0.3.0, and in state that was written without typed fields. Such state stays readable permanently.
// It is the only file that derives facts from the cluster's own text. Add nothing for new features.

package cluster

import (
	"strconv"
	"strings"
)

// cause classifies the event, "" if it has no known cause. Events without a code are classified by
// their message: they were stored by version 0.2.0, or came from a node or through a leader that
// runs it, or carry text from Docker Engine or a custom driver.
//
// Servers of version 0.2.0 know only the message. So current messages keep one of the fragments that
// those servers match, where it is standard wording.
func (e *TaskEvent) cause() CauseCode {
	if e.Details == nil {
		return ""
	}
	if e.Details.Cause != "" {
		return e.Details.Cause
	}
	text := e.Details.Message
	switch e.Type {
	case EventRestartSignaled:
		if strings.HasPrefix(text, "Check ") {
			return CauseCheckFailing
		}
	case EventHookMessage:
		switch text {
		case HealthcheckFails:
			return CauseCheckFailing
		case HealthcheckPasses:
			return CauseNone
		}
	case EventDriver:
		switch {
		case strings.HasPrefix(text, "waiting: "):
			return CauseWaitsForVariable
		case strings.Contains(text, ": it waits for a backup"), strings.HasSuffix(text, VolumeAwaitsRestore):
			return CauseVolumeMissing
		case strings.HasPrefix(text, "waiting for "), strings.HasPrefix(text, "It waits for "):
			return CauseWaitsForOther
		}
	case EventDriverFailure, EventSetupFailure, EventFailedValidation:
		for _, f := range startFailures {
			if strings.Contains(text, f.fragment) {
				return f.code
			}
		}
	}
	return ""
}

// startFailures classify a failed start that has no code. The first match wins.
var startFailures = []struct {
	fragment string
	code     CauseCode
}{
	{"fetch artifact", CauseFileMissing},
	{"pull image", CauseImageMissing},
	{"invalid image name", CauseImageMissing},
	{"look for image", CauseImageMissing},              // version 0.2.0
	{"take image", CauseImageMissing},                  // version 0.2.0
	{"is not the name of an image", CauseImageMissing}, // version 0.2.0
	{"port is already allocated", CausePortTaken},
	{"address already in use", CausePortTaken},
	{"host volume", CauseVolumeMissing},
}

// decodeTransition decodes the DesiredDescription of an allocation.
func decodeTransition(description string) DesiredTransition {
	return DesiredTransition{
		Reschedule:      strings.HasPrefix(description, RescheduledByUser),
		NoShutdownDelay: strings.HasSuffix(description, NoShutdownDelaySuffix),
		ScaleDown:       strings.HasPrefix(description, "count is now "),
	}
}

// decodeStatusReason decodes the StatusDescription of a deployment or an evaluation.
func decodeStatusReason(description string) StatusReason {
	switch {
	case description == "somebody steered the deployment":
		return StatusManualStep
	case strings.Contains(description, "Deployment marked as failed"):
		return StatusFailedByUser
	}
	return ""
}

// decodeRollbackVersion decodes the StatusDescription of a deployment.
func decodeRollbackVersion(description string) *uint64 {
	_, text, found := strings.Cut(description, RollingBack)
	if version, err := strconv.ParseUint(text, 10, 64); found && err == nil {
		return &version
	}
	return nil
}

// decodeRestoreTarget decodes the Parameters of a volume.
func decodeRestoreTarget(parameters map[string]string) bool {
	return parameters[RestoreParameter] == RestoreParameterValue
}

// decodeErrorReason decodes the body of an error response.
func decodeErrorReason(message string) ErrorReason {
	switch {
	case strings.HasPrefix(message, "resolve image "):
		return ErrorImageUnresolved
	case strings.Contains(message, "Enforcing job modify index"):
		return ErrorJobModified
	case strings.Contains(message, "needs the age identity"):
		return ErrorIdentityRequired
	case strings.Contains(message, "has no memory limit (memory_hard_limit = -1)"):
		return ErrorUnlimitedMemory
	case message == "invalid acl token":
		return ErrorMalformedToken
	case message == "404 page not found", message == "server returned 404 Not Found":
		return ErrorUnknownRoute
	}
	return ""
}

// DecodeWarnings decodes the Warnings of a job plan that has no Problems. It leaves out RefusalNote.
func DecodeWarnings(warnings string) (all Problems) {
	for line := range strings.SplitSeq(warnings, "\n") {
		if strings.HasPrefix(line, "  ") && len(all) > 0 { // a snippet
			all[len(all)-1].Text += "\n" + line
		} else if line != "" && line != RefusalNote {
			all = append(all, decodeWarning(line))
		}
	}
	return all
}

func decodeWarning(line string) Problem {
	p := Problem{Path: PathOf(line)}
	p.Text = strings.TrimPrefix(line, string(p.Path)+": ")
	for _, prefix := range []string{"the task will wait for variable ", "the task will wait until it may read variable "} {
		if path, _, ok := cutQuoted(p.Text, prefix); ok {
			p.Code, p.Subject = ProblemVariable, path
		}
	}
	if key, ok := strings.CutPrefix(p.Text, "no node can run this, so the group will wait for one that can: "); ok {
		_, p.Subject, _ = strings.Cut(key, ": ")
		p.Code = ProblemUnrunnable
	}
	if tag, _, ok := strings.Cut(p.Text, ": "); ok && strings.HasPrefix(p.Path.Last(), "tags[") && !strings.Contains(tag, " ") {
		p.Code, p.Subject = ProblemIngressTag, tag
	}
	return p
}

// decodeDimensionKey decodes a key of AllocMetric.DimensionExhausted and its entry in PortHolders.
func decodeDimensionKey(key, holder string) PlacementReason {
	if key == reasonNoDynamicPort {
		return PlacementReason{Code: PlacementNoDynamicPort}
	}
	rest, isPort := strings.CutPrefix(key, reasonPortInUse)
	label, number := cutLast(rest, "=")
	if port, err := strconv.Atoi(number); isPort && err == nil {
		job, _, _ := cutQuoted(holder, "job ")
		return PlacementReason{Code: PlacementPortInUse, Port: port, PortLabel: label, Holder: holder, HolderJob: job}
	}
	return PlacementReason{Code: PlacementExhausted, Detail: key}
}

// decodeFilterKey decodes a key of AllocMetric.ConstraintFiltered. The result has the same Key.
func decodeFilterKey(key string) PlacementReason {
	for _, decode := range []func(string) PlacementReason{decodeVolumeKey, decodeOptionKey, decodeNodeKey} {
		if r := decode(key); r.Code != "" && r.Key() == key {
			return r
		}
	}
	return PlacementReason{Code: PlacementOther, Detail: key}
}

func decodeNodeKey(key string) PlacementReason {
	if name, _, ok := cutQuoted(key, reasonMissingNetwork); ok {
		return PlacementReason{Code: PlacementNoHostNetwork, Network: name}
	}
	if address, ok := strings.CutPrefix(key, reasonMissingAddress); ok {
		return PlacementReason{Code: PlacementNoHostIP, Address: address}
	}
	switch attribute, _, _ := strings.Cut(key, " "); {
	case key == NoNetworks:
		return PlacementReason{Code: PlacementNoBridge}
	case key == reasonMissingDrivers:
		return PlacementReason{Code: PlacementDriverMissing}
	case key == OperandDistinctHosts:
		return PlacementReason{Code: PlacementDistinctHosts}
	case strings.Contains(key, OperandDistinctProperty):
		return PlacementReason{Code: PlacementDistinctProperty, Detail: key, Attribute: attribute}
	case strings.HasPrefix(key, "${"):
		return PlacementReason{Code: PlacementConstraint, Detail: key, Attribute: attribute}
	}
	return PlacementReason{}
}

func decodeOptionKey(key string) PlacementReason {
	problem, remedy := cutLast(key, "; ")
	rest, ok := strings.CutPrefix(problem, reasonOption)
	if !ok {
		return PlacementReason{}
	}
	option, rest, _ := strings.Cut(rest, " ")
	if task, rest, ok := cutQuoted(rest, "of task "); ok {
		detail := strings.TrimPrefix(rest, ": ")
		return PlacementReason{Code: PlacementOption, Option: option, Task: task, Detail: detail, Remedy: remedy}
	}
	return PlacementReason{Code: PlacementHostAccess, Detail: problem, Remedy: remedy}
}

func decodeVolumeKey(key string) PlacementReason {
	if name, rest, ok := cutQuoted(key, reasonVolumeInUse); ok {
		holder := strings.TrimSuffix(strings.TrimPrefix(rest, ": "), reasonHolderSuffix)
		return PlacementReason{Code: PlacementVolumeInUse, Volume: name, Holder: holder}
	}
	if name, rest, ok := cutQuoted(key, reasonMissingVolume); ok {
		if rest == reasonVolumeDeleted {
			return PlacementReason{Code: PlacementVolumeDeleted, Volume: name}
		}
		return PlacementReason{Code: PlacementVolumeMissing, Volume: name}
	}
	name, rest, _ := cutQuoted(key, reasonVolume)
	r := PlacementReason{Volume: name}
	if node, ok := strings.CutPrefix(rest, reasonVolumeBound); ok {
		r.Code = PlacementVolumeClaimed
		r.Node, r.NodeState = decodeNodeClause(node)
	} else if node, ok := strings.CutPrefix(rest, reasonVolumeOnNode); ok {
		r.Code = PlacementVolumeElsewhere
		r.Node, r.NodeState = decodeNodeClause(node)
	} else if rest == reasonVolumePending {
		r.Code = PlacementVolumePending
	}
	return r
}

func decodeNodeClause(text string) (node string, state Unavailability) {
	for state, clause := range keyClauses {
		if node, ok := strings.CutSuffix(text, clause); ok && state != "" {
			return node, state
		}
	}
	node, status := cutLast(text, reasonNodeStatus)
	return node, Unavailability(status)
}

// cutQuoted returns the quoted string that follows the prefix, and the text after it.
func cutQuoted(text, prefix string) (value, rest string, ok bool) {
	rest, ok = strings.CutPrefix(text, prefix)
	quoted, err := strconv.QuotedPrefix(rest)
	if !ok || err != nil {
		return "", "", false
	}
	value, err = strconv.Unquote(quoted)
	return value, rest[len(quoted):], err == nil
}

// cutLast is like strings.Cut at the last separator.
func cutLast(text, separator string) (before, after string) {
	if at := strings.LastIndex(text, separator); at >= 0 {
		return text[:at], text[at+len(separator):]
	}
	return text, ""
}

// DisplayReason is [PlacementReason.Text] for a key of AllocMetric.ConstraintFiltered. Prefer
// [AllocMetric.Filtered].
func DisplayReason(reason string) string { return decodeFilterKey(reason).Text() }

// VolumeCause classifies a key of AllocMetric.ConstraintFiltered. It returns "" unless a volume
// prevents the placement. Prefer [AllocMetric.Filtered].
func VolumeCause(reason string) CauseCode { return decodeFilterKey(reason).volumeCause() }

// VolumeAdvice is [PlacementReason.Advice] for a key about a volume, and "" for other keys.
func VolumeAdvice(reason, namespace string) string {
	return decodeFilterKey(reason).volumeAdvice(namespace)
}

// NetworkAdvice is [PlacementReason.Advice] for a key about networks, and "" for other keys.
func NetworkAdvice(reason string) string { return decodeFilterKey(reason).networkAdvice() }
