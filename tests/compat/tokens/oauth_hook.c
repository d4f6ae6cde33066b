/*
 * Preloaded into a psql 18 that lacks libpq's OAuth module, as conda-forge's does. It prints what the server
 * has asked for, and reads the token from standard input. The rest of the login is libpq's.
 */
#include <stdio.h>

#include <libpq-fe.h>

static int ask_for_token(PGauthData kind, PGconn *connection, void *data)
{
    PGoauthBearerRequest *request = data;

    if (kind != PQAUTHDATA_OAUTH_BEARER_TOKEN)
        return 0;
    printf("%s %s\n", request->openid_configuration, request->scope);
    fflush(stdout);
    return scanf("%ms", &request->token) == 1 ? 1 : -1;
}

__attribute__((constructor)) static void install(void)
{
    PQsetAuthDataHook(ask_for_token);
}
