// This file compiles seccomp profiles to BPF filters.

package container

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// defaultFilterCache holds the compiled default profile by capability mask. A host uses few
// distinct masks.
var defaultFilterCache sync.Map

// seccompFilter returns the container's BPF filter for a capability mask, or nil if it is
// unconfined.
func (b *Spec) seccompFilter(capMask uint64) ([]byte, error) {
	if b.Seccomp == Unconfined {
		return nil, nil
	}
	if filter, ok := defaultFilterCache.Load(capMask); ok && b.Seccomp == "" {
		return filter.([]byte), nil
	}
	var names []string
	for i, name := range allCapabilities {
		if capMask&(1<<i) != 0 {
			names = append(names, "CAP_"+name)
		}
	}
	spec := &specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: names}}}
	if b.Seccomp != "" {
		profile, err := seccomp.LoadProfile(b.Seccomp, spec)
		if err != nil {
			return nil, &unrunnableError{fmt.Errorf("read the seccomp profile: %w", err)}
		}
		filter, err := compileFilter(profile)
		if err != nil {
			return nil, &unrunnableError{fmt.Errorf("read the seccomp profile: %w", err)}
		}
		return filter, nil
	}
	profile, err := seccomp.GetDefaultProfile(spec)
	if err != nil {
		return nil, fmt.Errorf("compile the seccomp profile: %w", err)
	}
	filter, err := compileFilter(profile)
	if err != nil {
		return nil, fmt.Errorf("compile the seccomp profile: %w", err)
	}
	defaultFilterCache.Store(capMask, filter)
	return filter, nil
}

// bpfInstruction is a classic BPF instruction (struct sock_filter).
type bpfInstruction struct {
	code   uint16
	jt, jf uint8
	k      uint32
}

const (
	bpfLoad   = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
	bpfAnd    = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K
	bpfJump   = unix.BPF_JMP | unix.BPF_JA
	bpfJEQ    = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	bpfJGT    = unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K
	bpfJGE    = unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K
	bpfReturn = unix.BPF_RET | unix.BPF_K

	// Offsets in struct seccomp_data.
	offsetNumber, offsetArch, offsetArgs = 0, 4, 16
)

// architectures maps a profile's architecture names to GOARCH and the kernel's audit number.
var architectures = map[specs.Arch]struct {
	name   string
	number uint32
}{
	specs.ArchX86_64: {"amd64", unix.AUDIT_ARCH_X86_64}, specs.ArchX86: {"386", unix.AUDIT_ARCH_I386},
	specs.ArchAARCH64: {"arm64", unix.AUDIT_ARCH_AARCH64}, specs.ArchARM: {"arm", unix.AUDIT_ARCH_ARM},
}

// compileFilter compiles a seccomp profile to BPF. System calls newer than the systemCalls table
// return ENOSYS, so that programs fall back to older ones.
func compileFilter(p *specs.LinuxSeccomp) ([]byte, error) {
	defaultAction, err := compileAction(p.DefaultAction, p.DefaultErrnoRet)
	if err != nil {
		return nil, err
	}
	all := []bpfInstruction{{code: bpfLoad, k: offsetArch}}
	known := p.Architectures
	if len(known) == 0 {
		for arch, archInfo := range architectures {
			if archInfo.name == runtime.GOARCH {
				known = []specs.Arch{arch}
			}
		}
	}
	for _, arch := range known {
		archInfo, ok := architectures[arch]
		if !ok { // such as x32, whose calls are treated as unknown
			continue
		}
		calls, err := compileSyscalls(p, archInfo.name, defaultAction)
		if err != nil {
			return nil, err
		}
		all = append(all, bpfInstruction{code: bpfJEQ, jt: 1, k: archInfo.number}, bpfInstruction{code: bpfJump, k: uint32(len(calls) + 1)}, bpfInstruction{code: bpfLoad, k: offsetNumber})
		all = append(all, calls...)
	}
	all = append(all, bpfInstruction{code: bpfReturn, k: defaultAction})
	if limit := 4096; len(all) > limit {
		return nil, fmt.Errorf("%d instructions exceed the kernel's limit of %d", len(all), limit)
	}
	raw := make([]byte, 0, 8*len(all))
	for _, i := range all {
		raw = binary.NativeEndian.AppendUint16(raw, i.code)
		raw = append(raw, i.jt, i.jf)
		raw = binary.NativeEndian.AppendUint32(raw, i.k)
	}
	return raw, nil
}

// syscallRange is the filter code for the system calls from a number up to the next range.
type syscallRange struct {
	from uint32
	code []bpfInstruction
}

// compileSyscalls compiles the rules for one architecture. The code expects the system call number
// in the accumulator.
func compileSyscalls(p *specs.LinuxSeccomp, arch string, defaultAction uint32) ([]bpfInstruction, error) {
	names := strings.Fields(systemCalls[arch])
	spans := []syscallRange{{}}
	add := func(number int, code []bpfInstruction) {
		last := &spans[len(spans)-1]
		switch {
		case last.code == nil:
			last.code = code
		case !slices.Equal(last.code, code):
			spans = append(spans, syscallRange{uint32(number), code})
		}
	}
	rulesByName := map[string][]specs.LinuxSyscall{}
	for _, rule := range p.Syscalls {
		for _, name := range rule.Names {
			rulesByName[name] = append(rulesByName[name], rule)
		}
	}
	for number, name := range names {
		var code []bpfInstruction
		last := defaultAction
		for _, rule := range rulesByName[name] {
			action, err := compileAction(rule.Action, rule.ErrnoRet)
			if err != nil {
				return nil, err
			}
			if len(rule.Args) == 0 {
				last = action
				continue
			}
			tests, err := compileArgChecks(rule.Args, action)
			if err != nil {
				return nil, fmt.Errorf("rule for %s: %w", name, err)
			}
			code = append(code, tests...)
		}
		add(number, append(code, bpfInstruction{code: bpfReturn, k: last}))
	}
	add(len(names), []bpfInstruction{{code: bpfReturn, k: errnoAction(uint(unix.ENOSYS))}})
	if arch == "arm" { // ARM-private system calls, which every program needs
		add(0xf0000, []bpfInstruction{{code: bpfReturn, k: unix.SECCOMP_RET_ALLOW}})
		add(0xf0006, []bpfInstruction{{code: bpfReturn, k: errnoAction(uint(unix.ENOSYS))}})
	}
	return compileSearch(spans), nil
}

// compileSearch compiles a binary search over the ranges.
func compileSearch(spans []syscallRange) []bpfInstruction {
	if len(spans) == 1 {
		return spans[0].code
	}
	middle := len(spans) / 2
	lower, upper := compileSearch(spans[:middle]), compileSearch(spans[middle:])
	code := []bpfInstruction{{code: bpfJGE, jt: uint8(len(lower)), k: spans[middle].from}}
	if len(lower) > 255 {
		code = []bpfInstruction{{code: bpfJGE, jf: 1, k: spans[middle].from}, {code: bpfJump, k: uint32(len(lower))}}
	}
	return slices.Concat(code, lower, upper)
}

// compileArgChecks returns code that returns action if all arguments match, and otherwise falls
// through.
func compileArgChecks(wanted []specs.LinuxSeccompArg, action uint32) ([]bpfInstruction, error) {
	code := []bpfInstruction{{code: bpfReturn, k: action}}
	for _, a := range slices.Backward(wanted) { // each check is prepended
		rest := len(code)
		low, high := uint32(offsetArgs+8*a.Index), uint32(offsetArgs+8*a.Index+4)
		value, masked := a.Value, ^uint64(0)
		if a.Op == specs.OpMaskedEqual {
			value, masked = a.ValueTwo, a.Value
		}
		upper, lower := uint32(value>>32), uint32(value)
		var test []bpfInstruction
		// Jump offsets are relative to the next instruction. A match continues with the remaining
		// checks; a mismatch skips them.
		switch a.Op {
		case specs.OpEqualTo, specs.OpMaskedEqual:
			test = []bpfInstruction{
				{code: bpfLoad, k: high}, {code: bpfAnd, k: uint32(masked >> 32)}, {code: bpfJEQ, jf: uint8(rest + 3), k: upper},
				{code: bpfLoad, k: low}, {code: bpfAnd, k: uint32(masked)}, {code: bpfJEQ, jf: uint8(rest), k: lower},
			}
		case specs.OpNotEqual:
			test = []bpfInstruction{{code: bpfLoad, k: high}, {code: bpfJEQ, jf: 2, k: upper}, {code: bpfLoad, k: low}, {code: bpfJEQ, jt: uint8(rest), k: lower}}
		case specs.OpGreaterThan, specs.OpGreaterEqual:
			test = []bpfInstruction{{code: bpfLoad, k: high}, {code: bpfJGT, jt: 3, k: upper}, {code: bpfJEQ, jf: uint8(rest + 2), k: upper}, {code: bpfLoad, k: low}, {code: bpfJGT, jf: uint8(rest), k: lower}}
			if a.Op == specs.OpGreaterEqual {
				test[4].code = bpfJGE
			}
		case specs.OpLessThan, specs.OpLessEqual:
			test = []bpfInstruction{{code: bpfLoad, k: high}, {code: bpfJGT, jt: uint8(rest + 3), k: upper}, {code: bpfJEQ, jf: 2, k: upper}, {code: bpfLoad, k: low}, {code: bpfJGE, jt: uint8(rest), k: lower}}
			if a.Op == specs.OpLessEqual {
				test[4].code = bpfJGT
			}
		default:
			return nil, fmt.Errorf("unknown comparison %q", a.Op)
		}
		if a.Index > 5 {
			return nil, fmt.Errorf("invalid argument index %d", a.Index)
		}
		code = append(test, code...)
	}
	if len(code) > 250 {
		return nil, fmt.Errorf("too many argument comparisons (%d)", len(wanted))
	}
	return code, nil
}

func errnoAction(n uint) uint32 { return unix.SECCOMP_RET_ERRNO | uint32(n)&unix.SECCOMP_RET_DATA }

func compileAction(action specs.LinuxSeccompAction, number *uint) (uint32, error) {
	n := uint(unix.EPERM)
	if number != nil {
		n = *number
	}
	switch action {
	case specs.ActAllow:
		return unix.SECCOMP_RET_ALLOW, nil
	case specs.ActErrno:
		return errnoAction(n), nil
	case specs.ActKill, specs.ActKillThread:
		return unix.SECCOMP_RET_KILL_THREAD, nil
	case specs.ActKillProcess:
		return unix.SECCOMP_RET_KILL_PROCESS, nil
	case specs.ActTrap:
		return unix.SECCOMP_RET_TRAP, nil
	case specs.ActLog:
		return unix.SECCOMP_RET_LOG, nil
	}
	return 0, fmt.Errorf("action %q is not supported by the built-in runtime: use SCMP_ACT_ALLOW, SCMP_ACT_ERRNO, SCMP_ACT_KILL or SCMP_ACT_LOG", action)
}
