#include "textflag.h"

// See stubOp for the operations that this loop interprets.
TEXT ·initStub(SB), NOSPLIT|NOFRAME, $0-0
	MOVW $0x20000008, R8

next:
	MOVW 0(R8), R7
	MOVW 4(R8), R0
	MOVW 8(R8), R1
	MOVW 12(R8), R2
	MOVW 16(R8), R3
	MOVW 20(R8), R4
	MOVW 24(R8), R5
	CMN  $1, R7
	BEQ  compute
	SWI  $0
	B    done

compute:
	MOVW 0(R0), R0
	SRL R1, R0, R0
	AND R2, R0, R0
	ORR R3, R0, R0

done:
	MOVW 28(R8), R6
	CMP  $0, R6
	BEQ  kept
	MOVW R0, 0(R6)

kept:
	MOVW $4095, R6
	CMN  R6, R0
	BHS  failed
	MOVW 32(R8), R6
	CMP  R6, R0
	BEQ  equal
	MOVW 36(R8), R8
	B    next

equal:
	MOVW 40(R8), R8
	B    next

failed:
	MOVW $0x20000000, R6
	MOVW R0, 0(R6)
	MOVW R8, 4(R6)
	MOVW 44(R8), R8
	B    next

DATA ·stubCode(SB)/4, $·initStub(SB)
GLOBL ·stubCode(SB), RODATA|NOPTR, $4
