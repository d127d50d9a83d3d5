// Package metakey lists the keys and key prefixes of the state store's metadata, which holds the
// objects that have no table. Keys are stored, so they never change. A prefix ends with a slash.
package metakey

import (
	"maps"
	"slices"
)

// Cluster identity and membership.
const (
	Cluster         = "cluster"        // the CA certificate and the creation time
	CAKeyPrefix     = "ca-key/"        // + server ID: the CA key, encrypted for that server
	Epoch           = "epoch"          // the epoch
	Recovered       = "began"          // exists if the cluster was restored from a backup or recovered
	JoinTokenPrefix = "join-token/"    // + token ID
	MemberPrefix    = "member/"        // + node ID
	Removed         = "removed"        // []cluster.ID, ascending: members that were removed
	GossipKeyring   = "gossip-keyring" // cluster.Keyring

	MaintenancePrefix = "maintenance/" // see package maintenance
)

// Access control.
const (
	ACLEnforcement       = "access"         // acl.Enforcement
	ACLPolicyPrefix      = "access/policy/" // + name
	ACLRolePrefix        = "access/role/"   // + ID
	ACLRoleNamePrefix    = "access/named/"  // + a role's name: its ID
	ACLTokenPrefix       = "access/token/"  // + accessor ID: acl.TokenRecord, with the secret encrypted
	ACLSecretPrefix      = "access/secret/" // + a secret's digest: the accessor ID
	ACLTokenCreated      = "access/used"    // exists once any token has been created
	ACLBootstrap         = "access/first"   // the accessor ID of the bootstrap token
	ACLOneTimePrefix     = "access/once/"   // + the digest of a one-time token
	ACLMethodPrefix      = "access/method/" // + name: acl.MethodRecord
	ACLBindingRulePrefix = "access/rule/"   // + ID
	AuditPrefix          = "access/log/"    // + the position in the audit log's ring
)

// Secrets. In a list of keys, the first is active, and the others stay while they are in use.
const (
	VariablePrefix      = "vars/"                 // + namespace/path: vars.Record
	DataKeys            = "data-keys"             // []vars.DataKey
	SigningKeys         = "token-keys"            // the list of workload identity keys
	RegistryLoginPrefix = "registry-logins/"      // + namespace/host: see package registries
	CertificatePrefix   = "ingress/certificates/" // + key: a line of JSON, then the encrypted secret
)

// Configuration.
const (
	Autopilot       = "autopilot"            // api.AutopilotConfig
	Autoscaling     = "autoscaling"          // the autoscaling configuration
	Scheduler       = "scheduler"            // cluster.SchedulerConfig
	TrackedVersions = "job_tracked_versions" // see state.MetaTrackedVersions
	QuotaPrefix     = "quota/"               // + name; the state store itself reads it
	NodePoolPrefix  = "node_pool/"           // + name
	ServiceRules    = "services/rules"       // []cluster.ServiceRule; nodes watch it, and it is never deleted
	ChannelPrefix   = "notify/channels/"     // + the name of a notification channel
	HostHandovers   = "ingress/handovers"    // []api.Handover
	IngressSettings = "ingress/settings"     // api.IngressSettings
	TypedFields     = "typed-fields"         // exists once the leader may store typed fields

	DestinationPrefix   = "backups/destinations/" // + the name of a backup destination
	BackupPolicies      = "backups/policies"      // the cluster-wide backup policies
	DeletedVolumePrefix = "backups/deleted/"      // + namespace/ID: backups.DeletedVolume

	ClassPrefix            = "storage/classes/"     // + the name of a storage class
	DefaultClass           = "storage/default"      // the default storage class
	ShareCredentialsPrefix = "storage/credentials/" // + the ID of a registered share's volume: encrypted
)

// Projects. Each prefix is followed by namespace/name.
const (
	ProjectPrefix         = "projects/records/"  // projects.Project
	ProjectHistoryPrefix  = "projects/history/"  // projects.History
	ProjectRunPrefix      = "projects/runs/"     // + /ID: the encrypted detail of a run
	ProjectUploadPrefix   = "projects/uploads/"  // + /ID: an encrypted source
	ProjectConfinedPrefix = "projects/confined/" // exists if the project's tasks may only read their own variables
)

// Records of things outside the state.
const (
	AddressRange     = "network/range"        // the range of allocation addresses
	SubnetPrefix     = "network/nodes/"       // + node ID: cluster.Subnet
	ImagePrefix      = "images/"              // + namespace and name: cluster.PushedImage
	DeliveryPrefix   = "notify/delivery/"     // + channel name: its delivery status
	Backup           = "backup"               // api.KeptBackup, the newest verified backup
	IncidentPrefix   = "incidents/"           // see package incidents
	BackupHostPrefix = "volume-backup-hosts/" // + namespace/name/time: VolumeBackup.Host without typed fields
)

// Restores. The state store manages these keys.
const (
	Replaced          = "replaced"   // see state.MetaReplaced
	RestorePartPrefix = "replacing/" // + upload/number: a part of an uploaded snapshot
)

// keptOnRestore is true for a key if a restore keeps its current value, and false if it takes the value
// from the backup. A restore keeps the cluster's identity, its members, the resources that they hold,
// and the audit log.
var keptOnRestore = map[string]bool{
	Cluster:         true,
	CAKeyPrefix:     true,
	Epoch:           true,
	Recovered:       true,
	JoinTokenPrefix: true,
	MemberPrefix:    true,
	Removed:         true,
	GossipKeyring:   true,

	MaintenancePrefix: true, // a restore must not resume an old reboot

	ACLEnforcement:       false,
	ACLPolicyPrefix:      false,
	ACLRolePrefix:        false,
	ACLRoleNamePrefix:    false,
	ACLTokenPrefix:       false,
	ACLSecretPrefix:      false,
	ACLTokenCreated:      false,
	ACLBootstrap:         false,
	ACLOneTimePrefix:     false,
	ACLMethodPrefix:      false,
	ACLBindingRulePrefix: false,
	AuditPrefix:          true,

	VariablePrefix:      false,
	DataKeys:            false,
	SigningKeys:         true,
	RegistryLoginPrefix: false,
	CertificatePrefix:   false, // expired ones are ordered again

	Autopilot:       false,
	Autoscaling:     false,
	Scheduler:       false,
	TrackedVersions: false,
	QuotaPrefix:     false,
	NodePoolPrefix:  false,
	ServiceRules:    false,
	ChannelPrefix:   false,
	HostHandovers:   false,
	IngressSettings: false,
	TypedFields:     true,

	DestinationPrefix:   true, // a restore keeps the volumes, whose policies name them
	BackupPolicies:      true,
	DeletedVolumePrefix: true, // their backups are still stored

	ClassPrefix:            true, // likewise
	DefaultClass:           true,
	ShareCredentialsPrefix: true,

	ProjectPrefix:         false,
	ProjectHistoryPrefix:  false,
	ProjectRunPrefix:      false,
	ProjectUploadPrefix:   false,
	ProjectConfinedPrefix: false,

	AddressRange:     true, // running allocations use these addresses
	SubnetPrefix:     true,
	ImagePrefix:      true, // nodes hold the current images
	DeliveryPrefix:   true, // sent notifications cannot be undone
	Backup:           true,
	IncidentPrefix:   true,  // a restore does not undo what has happened
	BackupHostPrefix: false, // belongs to the volumes

	Replaced:          false,
	RestorePartPrefix: false,
}

// KeptOnRestore returns the sorted keys and prefixes whose values a restore does not replace.
func KeptOnRestore() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(keptOnRestore)), func(key string) bool { return !keptOnRestore[key] })
}
