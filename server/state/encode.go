// This file encodes and decodes Raft log entries.

package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/server/state/internal/codec"
)

// ErrNewer is wrapped by the errors for commands and snapshots that a newer release wrote. Such a
// command should never be written while a voter does not support it, so a store that encounters one
// halts; see Store.Apply.
var ErrNewer = errors.New("written by a newer release: upgrade this server")

// kinds lists the commands that this release can decode, each with its newest version and a
// constructor. versionOf chooses the version to write.
var kinds = [...]struct {
	name    string
	version byte
	make    func() Command
}{
	KindRegisterJob:       {"RegisterJob", 4, func() Command { return new(RegisterJob) }},
	KindDeregisterJob:     {"DeregisterJob", 1, func() Command { return new(DeregisterJob) }},
	KindUpsertEvals:       {"UpsertEvals", 1, func() Command { return new(UpsertEvals) }},
	KindCommitPlan:        {"CommitPlan", 3, func() Command { return new(CommitPlan) }},
	KindReportAllocs:      {"ReportAllocs", 1, func() Command { return new(ReportAllocs) }},
	KindStopAllocs:        {"StopAllocs", 1, func() Command { return new(StopAllocs) }},
	KindRegisterNode:      {"RegisterNode", 1, func() Command { return new(RegisterNode) }},
	KindNodeStatus:        {"NodeStatus", 2, func() Command { return new(NodeStatus) }},
	KindNodeEligibility:   {"NodeEligibility", 1, func() Command { return new(NodeEligibility) }},
	KindDeleteNode:        {"DeleteNode", 1, func() Command { return new(DeleteNode) }},
	KindUpsertDeployments: {"UpsertDeployments", 1, func() Command { return new(UpsertDeployments) }},
	KindUpsertNamespace:   {"UpsertNamespace", 2, func() Command { return new(UpsertNamespace) }},
	KindDeleteNamespace:   {"DeleteNamespace", 1, func() Command { return new(DeleteNamespace) }},
	KindSetMeta:           {"SetMeta", 1, func() Command { return new(SetMeta) }},
	KindGC:                {"Reap", 1, func() Command { return new(GC) }},
	KindDrainNode:         {"DrainNode", 1, func() Command { return new(DrainNode) }},
	KindEndDrain:          {"EndDrain", 1, func() Command { return new(EndDrain) }},
	KindSwapMeta:          {"SwapMeta", 1, func() Command { return new(SwapMeta) }},
	KindLaunchJob:         {"LaunchJob", 4, func() Command { return new(LaunchJob) }},
	KindScaleJob:          {"ScaleJob", 1, func() Command { return new(ScaleJob) }},
	KindMarkVersion:       {"MarkVersion", 1, func() Command { return new(MarkVersion) }},
	KindNumberAllocs:      {"NumberAllocs", 1, func() Command { return new(NumberAllocs) }},
	KindWithAdmission:     {"Ruled", 4, func() Command { return new(WithAdmission) }},
	KindReplaceState:      {"ReplaceState", 1, func() Command { return new(ReplaceState) }},
	KindUpsertVolume:      {"UpsertVolume", 1, func() Command { return new(UpsertVolume) }},
	KindDeleteVolume:      {"DeleteVolume", 1, func() Command { return new(DeleteVolume) }},
	KindDeleteVolumeClaim: {"DeleteVolumeClaim", 1, func() Command { return new(DeleteVolumeClaim) }},
	KindCommitGrants:      {"CommitGrants", 3, func() Command { return &CommitPlan{hasGrants: true} }},
	KindReportNetworks:    {"ReportNetworks", 1, func() Command { return &ReportAllocs{decodeAs: KindReportNetworks} }},
	KindReportDeployments: {"ReportDeployments", 1, func() Command { return &ReportAllocs{decodeAs: KindReportDeployments} }},
	KindCommitRoles:       {"CommitRoles", 4, func() Command { return &CommitPlan{hasGrants: true} }},
	KindUpdateDeployment:  {"SteerDeployment", 1, func() Command { return new(UpdateDeployment) }},
	KindDeregisterExact:   {"DeregisterExact", 1, func() Command { return &DeregisterJob{hasModifyIndex: true} }},
	KindEventCauses:       {"EventCauses", 0, nil}, // no version can be decoded
	KindOperatorSettings:  {"OperatorSettings", 0, nil},
	KindSkipShutdownDelay: {"SkipShutdownDelay", 1, func() Command { return new(SkipShutdownDelay) }},
	KindDeleteEvals:       {"DeleteEvals", 1, func() Command { return new(DeleteEvals) }},
	KindDeregisterService: {"DeregisterService", 1, func() Command { return new(DeregisterService) }},
	KindJobFeatures:       {"JobFeatures", 0, nil},
	KindNotifications:     {"Notifications", 0, nil},
	KindCommitPreemptions: {"CommitPreemptions", 5, func() Command { return &CommitPlan{hasGrants: true} }},
	KindHostAccess:        {"HostAccess", 0, nil},
	KindTypedFields:       {"TypedFields", 1, func() Command { return new(withTypedFields) }},
	KindSwapVolumes:       {"SwapVolumes", 1, func() Command { return new(SwapVolumes) }},
	KindProjects:          {"Projects", 0, nil},
	KindDeclaredRoutes:    {"DeclaredRoutes", 0, nil},
	KindFields05:          {"Fields05", 0, nil},
}

// String returns the command's name.
func (k Kind) String() string {
	if k == 0 || int(k) >= len(kinds) {
		return fmt.Sprintf("command kind %d", byte(k))
	}
	return kinds[k].name
}

// Encode encodes commands as one log entry, in the order in which they are applied. Encoded entries
// can be concatenated. An entry without commands is empty. Typed fields that repeat the text of an
// object are omitted.
func Encode(commands ...Command) ([]byte, error) {
	return EncodeTyped(func() bool { return false }, commands...)
}

// EncodeTyped is like Encode, but keeps all typed fields if allowed returns true, which requires that
// all servers support KindTypedFields. It calls allowed only for commands that have such fields.
func EncodeTyped(allowed func() bool, commands ...Command) ([]byte, error) {
	var entry []byte
	for _, c := range commands {
		e := encodeBody(c)
		if hasBackupFields(c) || e.OmittedTyped && allowed() {
			c = &withTypedFields{c}
			e = encodeBody(c)
		}
		if e.Err != nil {
			return nil, fmt.Errorf("encode %s: %w", c.kind(), e.Err)
		}
		entry = append(entry, byte(c.kind()), versionOf(c))
		entry = binary.AppendUvarint(entry, uint64(len(e.Buf)))
		entry = append(entry, e.Buf...)
	}
	return entry, nil
}

func encodeBody(c Command) *codec.Encoder {
	e := codec.NewEncoder(c.at())
	e.Int(c.at())
	c.encode(e)
	return e
}

// versionOf returns the version in which a command is written: the oldest that can express it.
func versionOf(c Command) byte {
	if v, ok := c.(interface{ version() byte }); ok {
		return v.version()
	}
	return 1
}

// decodeEntry is the inverse of Encode. If intern is nil, strings are not shared.
func decodeEntry(entry []byte, intern *codec.Interner) ([]Command, error) {
	var commands []Command
	for len(entry) > 0 {
		if len(entry) < 2 {
			return nil, errors.New("decode entry: unexpected end of input")
		}
		kind, version := Kind(entry[0]), entry[1]
		if err := checkDecodable(kind, version); err != nil {
			return nil, fmt.Errorf("decode entry: %w", err)
		}
		length, n := binary.Uvarint(entry[2:])
		if n <= 0 || length > uint64(len(entry)-2-n) {
			return nil, fmt.Errorf("decode %s: unexpected end of input", kind)
		}
		body := entry[2+n:]
		body, entry = body[:length:length], body[length:]
		c, err := decodeCommand(kind, &codec.Decoder{Buf: body, Version: version, Interner: intern})
		if err != nil {
			return nil, fmt.Errorf("decode %s: %w", kind, err)
		}
		commands = append(commands, c)
	}
	return commands, nil
}

// checkDecodable returns nil if this release supports the version of the command kind.
func checkDecodable(kind Kind, version byte) error {
	if kind == 0 || version == 0 {
		return fmt.Errorf("no command has kind %d, version %d", kind, version)
	}
	if int(kind) >= len(kinds) {
		return fmt.Errorf("unknown %s: %w", kind, ErrNewer)
	}
	if version > kinds[kind].version {
		return fmt.Errorf("%s has version %d, this release supports up to %d: %w",
			kind, version, kinds[kind].version, ErrNewer)
	}
	return nil
}

func decodeCommand(kind Kind, d *codec.Decoder) (Command, error) {
	c := kinds[kind].make()
	d.Base = d.Int()
	c.decode(d)
	if d.Err == nil && len(d.Buf) > 0 {
		d.Fail("%d bytes left over", len(d.Buf))
	}
	return c, d.Err
}

// decodeWrapped decodes a command within another, after its kind and version. It fails with the
// given complaint, and returns nil, if the kind is not allowed.
func decodeWrapped(d *codec.Decoder, complaint string, allowed ...Kind) Command {
	kind, version := Kind(d.Byte()), d.Byte()
	if !slices.Contains(allowed, kind) {
		d.Fail("%s %s", kind, complaint)
		return nil
	}
	if version == 0 || version > kinds[kind].version {
		d.Fail("%s has version %d, this release supports up to %d", kind, version, kinds[kind].version)
		return nil
	}
	c := kinds[kind].make()
	d.Version = version
	c.decode(d)
	return c
}
