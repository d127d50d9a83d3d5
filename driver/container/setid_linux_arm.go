package container

import "golang.org/x/sys/unix"

// Those for numbers of more than 16 bits.
const setgroups, setresgid, setresuid = unix.SYS_SETGROUPS32, unix.SYS_SETRESGID32, unix.SYS_SETRESUID32
