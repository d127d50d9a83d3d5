package container

import "golang.org/x/sys/unix"

// On 32-bit ARM, IDs wider than 16 bits need these system calls.
const setgroups, setresgid, setresuid = unix.SYS_SETGROUPS32, unix.SYS_SETRESGID32, unix.SYS_SETRESUID32
