package cluster

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// The kinds of tokens: the first may what its policies say, the second everything.
const (
	ACLTokenClient     = "client"
	ACLTokenManagement = "management"
)

// AnonymousPolicy is the policy of callers of a machine who show no token and do not look after it.
const AnonymousPolicy = "anonymous"

// ACLToken lets whoever knows its secret do what its policies and roles say.
type ACLToken struct {
	AccessorID     string // names it, and is no secret
	SecretID       string `json:",omitempty"` // lists are without it
	Name           string
	Type           string
	Policies       []string
	Roles          []ACLRoleLink
	Global         bool
	CreateTime     time.Time
	ExpirationTime *time.Time `json:",omitempty"` // nil: it does not end
	ExpirationTTL  Lifetime   // with which it was made
	CreateIndex    uint64
	ModifyIndex    uint64

	// VariableGrants is set only in the response that creates the cluster's first token. It is not stored.
	VariableGrants *VariableGrants `json:",omitempty"`
}

// VariableGrants lists the policies that were created with the first token. Without tokens a task
// may read every variable of its namespace; the policies keep what the registered jobs used.
type VariableGrants struct {
	Granted      []VariableGrant
	Undetermined []UndeterminedJob
}

// VariableGrant is a policy that lets the tasks of one job read variables of its namespace.
type VariableGrant struct {
	Namespace string
	JobID     string
	Policy    string
	Paths     []string
}

// UndeterminedJob is a job that may read more variables than it was granted.
type UndeterminedJob struct {
	Namespace string
	JobID     string
	Reasons   []string
}

// Lifetime is how long something is valid; 0: for ever. JSON has it as a text such as "1h0m0s".
type Lifetime time.Duration

// MarshalText writes a duration, nothing for 0.
func (l Lifetime) MarshalText() ([]byte, error) {
	if l == 0 {
		return []byte{}, nil
	}
	return []byte(time.Duration(l).String()), nil
}

// UnmarshalJSON reads what MarshalText writes, and a number of nanoseconds.
func (l *Lifetime) UnmarshalJSON(text []byte) error {
	var parts string
	if !strings.HasPrefix(string(text), `"`) {
		return json.Unmarshal(text, (*int64)(l))
	}
	if err := json.Unmarshal(text, &parts); err != nil || parts == "" {
		*l = 0
		return err
	}
	d, err := time.ParseDuration(parts)
	if err != nil {
		return fmt.Errorf("read %.40q: expected a duration such as 8h", parts)
	}
	*l = Lifetime(d)
	return nil
}

// ACLRoleLink names a role, by its ID or its name.
type ACLRoleLink struct {
	ID   string
	Name string
}

// ACLPolicy is a named set of rules.
type ACLPolicy struct {
	Name        string // 1 to 128 letters, digits and dashes
	Description string
	Rules       string  `json:",omitempty"` // lists are without them
	JobACL      *JobACL // the tasks that have it without a token
	CreateIndex uint64
	ModifyIndex uint64
}

// JobACL binds a policy to what a job runs, or to a part of that.
type JobACL struct {
	Namespace string
	JobID     string
	Group     string
	Task      string
}

// ACLRole is a set of policies that many tokens have.
type ACLRole struct {
	ID          string
	Name        string // 1 to 128 letters, digits and dashes
	Description string
	Policies    []ACLPolicyLink
	CreateIndex uint64
	ModifyIndex uint64
}

// ACLPolicyLink names a policy.
type ACLPolicyLink struct{ Name string }

// AccessNote says who made a change.
type AccessNote struct {
	Number    uint64 // counts them
	Index     uint64 // of the change
	Time      int64  // unix nanoseconds
	Who       string // such as "user root" or "token deputy"
	Accessor  string // of the token, "" without one
	Through   string // node whose agent was asked, where that is no server; the address of who came from another machine
	Action    string // such as "register job"
	Namespace string // "" where there is none
	Object    string // ID or name
	Result    string // why it was refused; "" if it was done
}
