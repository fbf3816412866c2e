-- Polls the host during a long script, so that the server can do other work or kill the script.

local host, errors = ...

local error, getinfo, sethook = error, debug.getinfo, debug.sethook
local error_table, is_ours = errors.error_table, errors.is_ours

local INSTRUCTIONS_PER_POLL = 20000
local LONG_TEXT_BYTES = 4096

local hook

-- The state of the current run. `coroutines` is how deeply they are nested.
local run = { coroutines = 0, killed = nil }

local function poll()
    run.killed = run.killed or host.poll()
    if run.killed then
        sethook(hook, "l")
        error(error_table(run.killed), 0)
    end
end

-- A count hook. Once the script is killed, `killed` holds the error text and the hook runs at each line, so
-- that pcall cannot keep the script alive.
function hook()
    if is_ours(getinfo(2, "S")) and run.killed then
        return
    end
    poll()
end

local function watch(thread)
    if thread then
        sethook(thread, hook, "", INSTRUCTIONS_PER_POLL)
    else
        sethook(hook, "", INSTRUCTIONS_PER_POLL)
    end
end

-- Resets the state at the start of a run.
local function begin()
    run.coroutines = 0
    if run.killed then
        watch() -- first, so that the line hook does not fire for the new run
        run.killed = nil
    end
end

local function is_killed()
    return run.killed
end

-- Compiled code counts as one instruction, however long the text that it has read or written.
local function after_native(text)
    if #text > LONG_TEXT_BYTES then
        poll()
    end
    return text
end

return {
    watch = watch,
    unwatch = sethook,
    poll = poll,
    after_native = after_native,
    begin = begin,
    is_killed = is_killed,
    run = run,
}
