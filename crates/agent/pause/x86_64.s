/*
 * The pause program for x86_64 Linux; src/runtime/pause_image.rs describes its behaviour.
 * Everything is in .text and position-independent, because build.rs uses no linker.
 */

    .intel_syntax noprefix

    .equ SYS_rt_sigaction, 13
    .equ SYS_pause, 34
    .equ SYS_exit, 60
    .equ SYS_capset, 126
    .equ SYS_prctl, 157
    .equ SYS_unshare, 272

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
    cmp qword ptr [rsp], 1          /* argc */
    je ignore_children

    /* ebx collects the results of the next four calls; each returns 0 on success. */
    mov edi, CLONE_NEWNET
    mov eax, SYS_unshare
    syscall
    mov ebx, eax

    mov edi, PR_CAPBSET_DROP
    mov esi, CAP_SYS_ADMIN
    mov eax, SYS_prctl
    syscall
    or ebx, eax

    mov edi, PR_CAPBSET_DROP
    mov esi, CAP_SETPCAP
    mov eax, SYS_prctl
    syscall
    or ebx, eax

    lea rdi, [rip + capability_header]
    lea rsi, [rip + no_capabilities]
    mov eax, SYS_capset
    syscall
    or ebx, eax
    jne fail

ignore_children:
    mov edi, SIGCHLD
    lea rsi, [rip + ignore_action]
    xor edx, edx
    mov r10d, SIGSET_BYTES
    mov eax, SYS_rt_sigaction
    syscall

sleep:
    mov eax, SYS_pause
    syscall
    jmp sleep

fail:
    mov edi, 1
    mov eax, SYS_exit
    syscall

    .balign 8, 0
capability_header:
    .long CAPABILITY_VERSION_3, 0   /* version; pid 0 is this process */
ignore_action:
    .quad SIG_IGN                   /* the handler; flags, restorer and mask are the next zeros */
no_capabilities:
    .zero 24
