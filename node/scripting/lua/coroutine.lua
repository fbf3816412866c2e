-- The `coroutine` library.
--
-- Each nested coroutine uses C stack space that Lua does not track, so nesting is limited here. A coroutine's
-- instruction count restarts on every resume, so resumes also trigger polls. Its hook is set only while it
-- runs, because Lua would leak the hook of a collected coroutine.

local watch = ...

local error, create, resume, status, type = error, coroutine.create, coroutine.resume, coroutine.status, type

local NESTED_COROUTINES_MAX = 150
local RESUMES_PER_POLL = 50

local run, resumes_since_poll = watch.run, 0

local function leave(thread, ...)
    watch.unwatch(thread)
    run.coroutines = run.coroutines - 1
    return ...
end

local function enter(...)
    local thread = ...
    if type(thread) ~= "thread" or status(thread) ~= "suspended" then
        return resume(...) -- let Lua report the error
    elseif run.coroutines >= NESTED_COROUTINES_MAX then
        return false, "C stack overflow"
    end
    resumes_since_poll = resumes_since_poll + 1
    if resumes_since_poll == RESUMES_PER_POLL then
        resumes_since_poll = 0
        watch.poll()
    end
    run.coroutines = run.coroutines + 1
    watch.watch(thread)
    return leave(thread, resume(...))
end

local function resumed(ok, ...)
    if not ok then
        error((...), 3) -- at the position of the coroutine's caller
    end
    return ...
end

local functions = {
    create = create,
    resume = enter,
    running = coroutine.running,
    status = status,
    yield = coroutine.yield,
    wrap = function(f)
        local thread = create(f)
        return function(...)
            return resumed(enter(thread, ...))
        end
    end,
}

return functions
