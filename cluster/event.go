package cluster

import (
	"fmt"
	"time"
)

// EventType is the type of a task event.
type EventType uint8

// Task event types, in the order of eventNames.
const (
	EventUnknown EventType = iota
	EventReceived
	EventTaskSetup
	EventDriver
	EventDriverFailure
	EventSetupFailure
	EventFailedValidation
	EventStarted
	EventTerminated
	EventRestarting
	EventNotRestarting
	EventRestartSignaled
	EventSignaling
	EventKilling
	EventKilled
	EventSiblingFailed
	EventWaitingShutdownDelay
	EventFailedRestoring
	EventReconnected
	EventHookMessage
	EventReady
	EventLeaderDead
	EventMainDead
)

var eventNames = [...]string{"Unknown", "Received", "Task Setup", "Driver", "Driver Failure", "Setup Failure",
	"Failed Validation", "Started", "Terminated", "Restarting", "Not Restarting", "Restart Signaled", "Signaling",
	"Killing", "Killed", "Sibling Task Failed", "Waiting for shutdown delay", "Failed Restoring Task", "Reconnected",
	"Task hook message", "Ready", "Leader Task Dead", "Main Tasks Dead"}

// String returns the name that Nomad uses for the event type.
func (t EventType) String() string {
	if int(t) < len(eventNames) {
		return eventNames[t]
	}
	return eventNames[EventUnknown]
}

// ParseEventType is the inverse of String; an unknown name is EventUnknown.
func ParseEventType(name string) EventType {
	for i, n := range eventNames {
		if n == name {
			return EventType(i)
		}
	}
	return EventUnknown
}

// TaskEvent is one entry of a task's event history.
type TaskEvent struct {
	Time    int64         // unix nanoseconds
	Details *EventDetails `json:",omitzero"` // nil if the type needs no details
	Type    EventType
}

// EventDetails holds the details of an event. Zero fields are not displayed, except ExitCode of a
// Terminated event.
type EventDetails struct {
	Message    string // the reason, for display
	ExitCode   int
	Signal     int
	OOMKilled  bool
	StartDelay time.Duration // until the next start
	Timeout    time.Duration // the kill timeout
	FailsTask  bool
	// Cause classifies a failed start, a wait, a restart by check_restart, or a HEALTHCHECK result
	// (CauseNone if it passes again). It is empty if the event needs no classification, and in
	// events that came from or through an agent of version 0.2.0 or earlier.
	Cause CauseCode `json:",omitempty"`
}

// The stored Message of the EventHookMessage for a change in an image's HEALTHCHECK. Servers of
// version 0.2.0 compare the whole text, so it is fixed; DisplayMessage rewords it.
const (
	HealthcheckFails  = "It does not pass the HEALTHCHECK of its image"
	HealthcheckPasses = "It passes the HEALTHCHECK of its image again"
)

// The stored Message of the EventRestarting of a task that its host has interrupted. Servers compare the
// whole text.
const (
	HostRebooted    = "The host rebooted"
	HostStoppedTask = "The host stopped the task"
)

// IsChildOOMKill reports whether the event is an OOM kill of a process in a task that keeps running.
func (e *TaskEvent) IsChildOOMKill() bool {
	return e.Type == EventHookMessage && e.Details != nil && e.Details.OOMKilled
}

// DisplayMessage formats the event for display.
func (e TaskEvent) DisplayMessage() string {
	var d EventDetails
	if e.Details != nil {
		d = *e.Details
	}
	switch e.Type {
	case EventReceived:
		return "Task received by client"
	case EventTaskSetup:
		return "Building Task Directory"
	case EventReady:
		return "Ready to start once the previous version's allocation has stopped"
	case EventStarted:
		return "Task started by client"
	case EventTerminated:
		text := fmt.Sprintf("Exit Code: %d", d.ExitCode)
		if d.Signal != 0 {
			text += fmt.Sprintf(", Signal: %d", d.Signal)
		}
		if d.OOMKilled {
			text += `, OOM Killed`
		}
		if d.Message != "" {
			text += fmt.Sprintf(", Exit Message: %q", d.Message)
		}
		return text
	case EventRestarting:
		return fmt.Sprintf("%s: restarting in %s", orDefault(d.Message, "Task exited"), d.StartDelay.Round(time.Millisecond))
	case EventKilling:
		if d.Timeout == 0 {
			return orDefault(d.Message, "Force killing the task")
		}
		return fmt.Sprintf("%s. Waiting %s before force killing", orDefault(d.Message, "Sent the stop signal"), d.Timeout)
	case EventKilled:
		return "Task successfully killed"
	case EventLeaderDead:
		return "Leader task exited"
	case EventMainDead:
		return "Main tasks exited"
	case EventSiblingFailed:
		return fmt.Sprintf("Task's sibling %q failed", d.Message)
	case EventHookMessage:
		switch e.cause() {
		case CauseCheckFailing:
			return "The image's HEALTHCHECK is failing"
		case CauseNone:
			return "The image's HEALTHCHECK is passing again"
		}
	}
	return orDefault(d.Message, e.Type.String())
}

func orDefault(text, otherwise string) string {
	if text == "" {
		return otherwise
	}
	return text
}
