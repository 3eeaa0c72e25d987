// The child's replacements of the vDSO functions. They are copied to the shared page and follow the C calling convention.

#include "go_asm.h"
#include "textflag.h"

// Keeps the first argument in R12, the second in R13 and the page in BX. Leaves an aligned stack with a timespec on top.
#define ENTER \
	PUSHQ BX; PUSHQ R12; PUSHQ R13; PUSHQ R14; PUSHQ AX; PUSHQ AX; PUSHQ AX \
	MOVQ DI, R12 \
	MOVQ SI, R13 \
	MOVQ $const_pagePlaceholder, BX

#define RETURN \
	POPQ CX; POPQ CX; POPQ CX; POPQ R14; POPQ R13; POPQ R12; POPQ BX \
	RET

// Leaves the host's monotonic time in AX and its wall time in SI. Repeats if the setting changes meanwhile.
#define READ_CLOCKS \
again: \
	MOVQ sharedPage_sequence(BX), R14 \
	ANDQ $~1, R14 \
	MOVL $const_monotonicClock, DI \
	MOVQ SP, SI \
	MOVQ sharedPage_original(BX), AX \
	CALL AX \
	LFENCE \
	IMUL3Q $1000000000, 0(SP), CX \
	ADDQ 8(SP), CX \
	MOVQ CX, AX \
	SUBQ (sharedPage_setting+setting_since)(BX), AX \
	IMULQ (sharedPage_setting+setting_drift)(BX) \
	SHRQ $32, DX, AX \
	ADDQ (sharedPage_setting+setting_offset)(BX), AX \
	ADDQ CX, AX \
	MOVQ AX, SI \
	ADDQ sharedPage_bootTime(BX), SI \
	ADDQ (sharedPage_setting+setting_jump)(BX), SI \
	CMPQ R14, sharedPage_sequence(BX) \
	JNE again

// Divides AX and leaves the remainder in DX.
#define DIVIDE(divisor) \
	XORL DX, DX \
	MOVL $divisor, CX \
	DIVQ CX

TEXT clockGettime<>(SB), NOSPLIT|NOFRAME, $0
	ENTER
	CMPL DI, $32
	JAE unchanged
	MOVL $(const_wallClocks|const_monotonicClocks), AX
	BTL DI, AX
	JCC unchanged
	READ_CLOCKS
	MOVL $const_wallClocks, CX
	BTL R12, CX
	CMOVQCS SI, AX
	DIVIDE(1000000000)
	MOVQ AX, 0(R13)
	MOVQ DX, 8(R13)
	XORL AX, AX
	JMP done
unchanged:
	MOVQ sharedPage_original(BX), AX
	CALL AX
done:
	RETURN

TEXT gettimeofday<>(SB), NOSPLIT|NOFRAME, $0
	ENTER
	TESTQ R12, R12
	JZ done
	READ_CLOCKS
	MOVQ SI, AX
	DIVIDE(1000)
	DIVIDE(1000000)
	MOVQ AX, 0(R12)
	MOVQ DX, 8(R12)
done:
	XORL AX, AX
	RETURN

TEXT time<>(SB), NOSPLIT|NOFRAME, $0
	ENTER
	READ_CLOCKS
	MOVQ SI, AX
	DIVIDE(1000000000)
	TESTQ R12, R12
	JZ done
	MOVQ AX, 0(R12)
done:
	RETURN

TEXT ·replacements(SB), NOSPLIT, $0-24
	LEAQ clockGettime<>(SB), AX
	MOVQ AX, ret_0+0(FP)
	LEAQ gettimeofday<>(SB), AX
	MOVQ AX, ret_1+8(FP)
	LEAQ time<>(SB), AX
	MOVQ AX, ret_2+16(FP)
	RET
