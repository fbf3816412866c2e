-- Error formats and source positions.
--
-- Errors from the sandbox's own files start with "lib:". `locate` replaces that with the position in the
-- script, as if the function were built in.

local tostring, type = tostring, type
local find, gsub, match, reverse, sub = string.find, string.gsub, string.match, string.reverse, string.sub
local getinfo = debug.getinfo

local function strip_leading_breaks(text)
    return (gsub(text, "^[\r\n]+", ""))
end

-- Builds an error table. A `message` that starts with "-" has its own code; otherwise the code is ERR.
local function error_table(message)
    local code, text = "ERR", message
    if sub(message, 1, 1) == "-" then
        local space = find(message, " ", 1, true)
        if space then
            code, text = sub(message, 2, space - 1), sub(message, space + 1)
        else
            text = sub(message, 2)
        end
    end
    if find(text, "\n", 1, true) or find(text, "\r", 1, true) then
        -- Trailing line breaks are stripped from the reversed text. A pattern anchored at the end would take
        -- quadratic time.
        text = reverse(strip_leading_breaks(reverse(strip_leading_breaks(text))))
    end
    return { err = code .. " " .. text }
end

local function is_ours(info)
    return info.source == "=lib"
end

-- Returns the first stack level at or above `level` that is script code, counted from the caller.
local function script_level(level)
    level = level + 1
    local info = getinfo(level, "S")
    while info and (info.what == "C" or info.what == "tail" or is_ours(info)) do
        level = level + 1
        info = getinfo(level, "S")
    end
    return info and level - 1
end

-- Rewrites a sandbox error as a built-in function would report it, with the caller's position and the name
-- that the caller used. Must be called from an error handler.
local function locate(message)
    local text = match(message, "^lib:%d+: (.*)$")
    if not text then
        return message
    end
    local level, ours = 3, nil
    local info = getinfo(level, "S")
    if info and info.what == "C" then
        level = level + 1
        info = getinfo(level, "S")
    end
    while info and (info.what == "tail" or is_ours(info)) do
        if is_ours(info) then
            ours = level
        end
        level = level + 1
        info = getinfo(level, "S")
    end
    local is_called_by_script = info and info.what ~= "C"
    local position, rest = match(text, "^bad argument #(%d+) to '[^']*'(.*)$")
    if position then
        local called = is_called_by_script and ours and getinfo(ours, "n") or {}
        local name = called.name or "?"
        if called.namewhat == "method" then
            position = position - 1
        end
        if position == 0 then
            text = "calling '" .. name .. "' on bad self"
        else
            text = "bad argument #" .. position .. " to '" .. name .. "'" .. rest
        end
    end
    info = is_called_by_script and getinfo(level, "Sl")
    if info and info.currentline > 0 then
        return info.short_src .. ":" .. info.currentline .. ": " .. text
    end
    return text
end

-- An error handler that returns an error table with its source and line.
local function describe_error(err)
    if type(err) == "string" then
        err = locate(err)
    end
    if type(err) ~= "table" then
        err = { err = "ERR " .. tostring(err) }
    end
    local level = script_level(2)
    if level then
        local info = getinfo(level, "Sl")
        err.source, err.line = info.source, info.currentline
    end
    return err
end

-- An error handler for pcall. It turns an error table into its text, as scripts written before Redis 7
-- expect.
local function plain_error(err)
    if type(err) == "string" then
        return locate(err)
    end
    if type(err) == "table" then
        local text = err.err
        if type(text) == "string" or type(text) == "number" then
            return text
        end
    end
    return err
end

return {
    error_table = error_table,
    is_ours = is_ours,
    locate = locate,
    describe_error = describe_error,
    plain_error = plain_error,
}
