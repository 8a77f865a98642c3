/* Built as bcryptprimitives.dll, this adds what Wine 8 lacks and Windows 10 has: ProcessPrng, which every Rust program
 * imports, and the socket option TCP_KEEPCNT, which it ignores. */
#include <winsock2.h>
#include <ntsecapi.h>

enum { KEEP_COUNT = 16 };

BOOL ProcessPrng(void *to, SIZE_T size) { return RtlGenRandom(to, size); }

static int set_option(SOCKET socket, int level, int name, const char *value, int size) {
    return level == IPPROTO_TCP && name == KEEP_COUNT ? 0 : setsockopt(socket, level, name, value, size);
}

/* Replaces setsockopt in the program's table of imports. */
BOOL WINAPI DllMain(HINSTANCE own, DWORD reason, void *unused) {
    if (reason != DLL_PROCESS_ATTACH)
        return TRUE;
    char *program = (char *)GetModuleHandleA(NULL);
    IMAGE_NT_HEADERS *headers = (void *)(program + ((IMAGE_DOS_HEADER *)program)->e_lfanew);
    IMAGE_DATA_DIRECTORY table = headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IAT];
    void **imports = (void *)(program + table.VirtualAddress);
    for (size_t at = 0; at < table.Size / sizeof *imports; at++)
        if (imports[at] == (void *)setsockopt)
            imports[at] = set_option;
    return TRUE;
}
