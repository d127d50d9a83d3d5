package cluster

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// ACL token types. A client token has the permissions of its policies; a management token has all
// permissions.
const (
	ACLTokenClient     = "client"
	ACLTokenManagement = "management"
)

// AnonymousPolicy is the policy of local callers that present no token and are not administrators
// of the host.
const AnonymousPolicy = "anonymous"

// ACLToken grants the holder of its secret the permissions of its policies and roles.
type ACLToken struct {
	AccessorID     string // public identifier
	SecretID       string `json:",omitempty"` // omitted in lists
	Name           string
	Type           string
	Policies       []string
	Roles          []ACLRoleLink
	Global         bool
	CreateTime     time.Time
	ExpirationTime *time.Time `json:",omitempty"` // nil: never expires
	ExpirationTTL  Lifetime   // the TTL that it was created with
	CreateIndex    uint64
	ModifyIndex    uint64

	// VariableGrants is set only in the response that creates the cluster's first token. It is not
	// stored.
	VariableGrants *VariableGrants `json:",omitempty"`
}

// VariableGrants lists the policies that were created with the first token. Without tokens a task
// may read every variable of its namespace; the policies keep what the registered jobs used.
type VariableGrants struct {
	Granted      []VariableGrant
	Undetermined []UndeterminedJob
	// Services lists the jobs that appear to use services of other namespaces. They get no grant,
	// because that would let them read all jobs there.
	Services []ForeignServiceUse `json:",omitempty"`
}

// ForeignServiceUse is a job that needs a policy to keep finding services of other namespaces.
type ForeignServiceUse struct {
	Namespace string
	JobID     string
	Services  []string // NAMESPACE/NAME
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

// Lifetime is a TTL; 0 means no expiry. It is encoded in JSON as a string such as "1h0m0s".
type Lifetime time.Duration

// MarshalText encodes the duration, or an empty string for 0.
func (l Lifetime) MarshalText() ([]byte, error) {
	if l == 0 {
		return []byte{}, nil
	}
	return []byte(time.Duration(l).String()), nil
}

// UnmarshalJSON accepts the output of MarshalText or a number of nanoseconds.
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

// ACLRoleLink refers to a role by ID or name.
type ACLRoleLink struct {
	ID   string
	Name string
}

// ACLPolicy is a named set of rules.
type ACLPolicy struct {
	Name        string // 1 to 128 letters, digits and dashes
	Description string
	Rules       string  `json:",omitempty"` // omitted in lists
	JobACL      *JobACL // tasks that get the policy without a token
	CreateIndex uint64
	ModifyIndex uint64
}

// JobACL attaches a policy to the tasks of a job, or to one group or task of it.
type JobACL struct {
	Namespace string
	JobID     string
	Group     string
	Task      string
}

// ACLRole is a set of policies that tokens can share.
type ACLRole struct {
	ID          string
	Name        string // 1 to 128 letters, digits and dashes
	Description string
	Policies    []ACLPolicyLink
	CreateIndex uint64
	ModifyIndex uint64
}

// ACLPolicyLink refers to a policy by name.
type ACLPolicyLink struct{ Name string }

// AuditEntry is an audit log entry.
type AuditEntry struct {
	Number    uint64 // sequence number
	Index     uint64 // Raft index of the change
	Time      int64  // unix nanoseconds
	Who       string // such as "user root" or "token deputy"
	Accessor  string // accessor ID of the token; "" without a token
	Through   string // the client node that forwarded the request, or the address of a remote caller
	Action    string // such as "register job"
	Namespace string // "" if not applicable
	Object    string // ID or name
	Result    string // why the request was denied; "" if it succeeded
}
