/*
 * The pause program for aarch64 Linux; src/runtime/pause_image.rs describes its behaviour.
 * Everything is in .text and position-independent, because build.rs uses no linker.
 */

    .equ SYS_ppoll, 73
    .equ SYS_capset, 91
    .equ SYS_exit, 93
    .equ SYS_unshare, 97
    .equ SYS_rt_sigaction, 134
    .equ SYS_prctl, 167

    .equ CLONE_NEWNET, 0x40000000
    .equ PR_CAPBSET_DROP, 24
    .equ CAP_SETPCAP, 8
    .equ CAP_SYS_ADMIN, 21
    .equ CAPABILITY_VERSION_3, 0x20080522
    .equ SIGCHLD, 17
    .equ SIG_IGN, 1
    .equ SIGSET_BYTES, 8

    .text
start:
    ldr x0, [sp]                    /* argc */
    cmp x0, #1
    b.eq ignore_children

    /* x19 collects the results of the next four calls; each returns 0 on success. */
    mov x0, #CLONE_NEWNET
    mov x8, #SYS_unshare
    svc #0
    mov x19, x0

    mov x0, #PR_CAPBSET_DROP
    mov x1, #CAP_SYS_ADMIN
    mov x8, #SYS_prctl
    svc #0
    orr x19, x19, x0

    mov x0, #PR_CAPBSET_DROP
    mov x1, #CAP_SETPCAP
    svc #0                          /* x8 is still SYS_prctl */
    orr x19, x19, x0

    adr x0, capability_header
    adr x1, no_capabilities
    mov x8, #SYS_capset
    svc #0
    orr x19, x19, x0
    cbnz x19, fail

ignore_children:
    mov x0, #SIGCHLD
    adr x1, ignore_action
    mov x2, #0
    mov x3, #SIGSET_BYTES
    mov x8, #SYS_rt_sigaction
    svc #0

    /* aarch64 has no pause(2); ppoll without descriptors and timeout does the same. */
sleep:
    mov x0, #0
    mov x1, #0
    mov x2, #0
    mov x3, #0
    mov x8, #SYS_ppoll
    svc #0
    b sleep

fail:
    mov x0, #1
    mov x8, #SYS_exit
    svc #0

    .balign 8, 0
capability_header:
    .long CAPABILITY_VERSION_3, 0   /* version; pid 0 is this process */
ignore_action:
    .quad SIG_IGN                   /* the handler; flags, restorer and mask are the next zeros */
no_capabilities:
    .zero 24
